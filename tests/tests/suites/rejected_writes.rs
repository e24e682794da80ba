//! One rejected write does not block other objects.
