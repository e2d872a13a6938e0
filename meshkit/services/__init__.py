"""Connect the users' Services across clusters."""
