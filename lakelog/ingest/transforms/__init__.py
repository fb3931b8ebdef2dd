"""Pass a source's rows through the user's function. Start reading at `applying`."""
