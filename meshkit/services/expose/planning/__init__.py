"""Turn exposures into configurations and objects. Controllers run this code too, so it needs no library."""
