"""Follow the changing addresses of mesh gateways."""
