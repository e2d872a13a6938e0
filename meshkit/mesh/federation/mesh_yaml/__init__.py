"""Read the settings of a federation. Arguments are converted to a mesh.yaml, so that the same rules apply to both."""
