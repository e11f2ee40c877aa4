"""Compose projects under wharf: comparisons with Docker Compose, and real applications."""
