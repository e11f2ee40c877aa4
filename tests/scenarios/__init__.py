"""End-to-end scenarios, grouped by subject. `tests/scenario` lists them, and calls the `main` function of one."""
