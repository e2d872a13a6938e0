"""Parse the two arguments of a trace, without contacting a cluster. ``readings`` applies all forms to them."""
