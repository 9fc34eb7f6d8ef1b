"""What programs and commands wait for or work out from the store: results, reasons, backlogs."""
