"""How worker processes are started and ended: by a fork server, or by spawning them."""
