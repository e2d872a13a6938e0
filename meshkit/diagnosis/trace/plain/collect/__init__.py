"""Read the objects on a path, and send requests along it."""
