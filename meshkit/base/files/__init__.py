"""Read the files that users give, and store files safely in versioned formats."""
