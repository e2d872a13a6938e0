"""Read what the general fix of a cause asks the user to check, so that a trace through a federation has one fix."""
