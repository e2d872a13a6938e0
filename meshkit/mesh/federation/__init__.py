"""Install, change, inspect and remove federations."""
