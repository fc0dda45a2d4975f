"""Consumers with checkpoints get every row once, whatever happens while they are stopped."""
