"""Real programs in the same steps, judged by their own logs and clients. Start reading at `life`."""
