"""Pack programs for pods, create their containers, and reach them."""
