//! A user with `edit` in one namespace reads and changes nothing in another.
