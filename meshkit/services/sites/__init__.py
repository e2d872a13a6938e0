"""Connect sites, which are machines and clusters that can only dial out, to a datacenter: their *hub*.

A hub has one namespace for all its sites, with ordinary proxies and a *junction*. To the rest of the mesh, that
namespace calls and serves for the sites. So routing, failover, HTTP and rotations need nothing new. ``pod`` has the
programs of the junction and of a site.
"""
