"""The HTTP API. Its public names are `callboard.web.api`, `Queue.link` and the command `callboard api`."""
