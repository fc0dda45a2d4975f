"""The model of `--defaults`: no response and no served file holds a value that the owner's SELECT of the shared data would not return."""
