"""Results that are large or typed."""
