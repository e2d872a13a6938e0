"""Install, read and remove the controllers that follow the ServiceExports of teams."""
