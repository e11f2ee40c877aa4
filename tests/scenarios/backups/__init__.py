"""Random sequences of deploys, backups, losses and restores, compared with a model."""
