"""Admin commands that must know of several features."""
