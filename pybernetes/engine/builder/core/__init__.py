"""What a Dockerfile means, without I/O.

`dockerfile.py` and `instructions.py` parse the text. `settings.py` applies one instruction after
the other to a stage's variables (`words.py`) and image configuration (`image_config.py`). An
instruction that changes files also becomes a step (`steps.py`), which the builder performs.
"""
