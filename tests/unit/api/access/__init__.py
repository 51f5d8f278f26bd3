"""What callers with less than all rights may do and see."""
