"""Alerts and repairs: wharf must report each outage, and stay silent during healthy operation."""
