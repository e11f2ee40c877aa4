"""A cluster of many hosts with real agents. Start reading at `fleet`."""
