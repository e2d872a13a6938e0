"""Hold the evidence and the causes of the hops that several kinds of paths have."""
