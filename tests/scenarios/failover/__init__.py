"""The replicated PostgreSQL and Garage blocks, which must keep acknowledged writes when hosts fail."""
