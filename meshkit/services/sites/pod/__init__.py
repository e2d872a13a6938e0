"""The programs of a site and of its hub's junction. Both are relays, and need only the standard library.

A site opens all connections, through a mesh gateway. Its *link* carries settings and reports. Its calls use lanes as
those of a proxy do. For a call to the site, the junction asks over the link for a *callback*: a lane that the site
dials, but on which the junction calls. Both sides keep a spare lane, so a new stream needs no handshake.

Each site has a pair of self-signed certificates with its junction, and each side accepts only the other's. They are no
part of the mesh, so they never expire, no rotation concerns them, and they open nothing but the junction.
"""
