"""What every node does for operators: commands, their audit log, broadcasts, status and statistics."""
