"""A node's services for operators: commands, their audit log, broadcasts, status and statistics."""
