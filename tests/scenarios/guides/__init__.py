"""The tutorial and the guides, run with the commands that their pages show."""
