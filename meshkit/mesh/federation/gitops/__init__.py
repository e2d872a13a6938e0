"""Render a federation as files that Argo CD, Flux or Terraform can install."""
