"""Code that several end-to-end test files use. A test file never imports another."""
