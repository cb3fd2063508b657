//! `ordeal maelstrom` with correct, broken and misbehaving nodes.
