"""Summarize samples, and compare the summaries with expectations."""
