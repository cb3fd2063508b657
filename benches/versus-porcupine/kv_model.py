"""The model of Porcupine's key-value histories, as docs/own-models.md has it."""


class KeyValue:
    def __init__(self) -> None:
        self.text = ""

    def get(self) -> str:
        return self.text

    def put(self, value: str) -> None:
        self.text = value

    def append(self, value: str) -> None:
        self.text += value
