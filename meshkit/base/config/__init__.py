"""Read the YAML files that users write, and report all of a file's errors at once."""
