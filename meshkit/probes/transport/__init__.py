"""Give mechanisms their loop, sockets, names and credentials."""
