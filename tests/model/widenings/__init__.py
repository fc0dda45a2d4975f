"""The model of `--access`: a recipient sees what was withheld only after a command whose plan named that widening."""
