"""The parts of the Dispatcher and the Scheduler that work only while their node leads."""
