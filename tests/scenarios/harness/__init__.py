"""Hosts, clusters, images and outside services that the scenarios share. Start reading at `cluster`."""
