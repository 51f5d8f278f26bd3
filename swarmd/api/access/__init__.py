"""What callers with less than all rights may do and see.

redaction  keeps of an answer only what a reader may see
"""
