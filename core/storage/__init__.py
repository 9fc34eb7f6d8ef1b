"""What all stores go by: order, time, retention, and how data are sealed."""
