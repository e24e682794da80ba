//! The gRPC frontend validates, warns and watches as REST does.
