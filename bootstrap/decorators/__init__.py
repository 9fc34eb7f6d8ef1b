"""The decorators that define jobs, steps, batched functions and approval hooks."""
