//! A text as editors save it, for the tests of the readers.

use crate::BYTE_ORDER_MARK;

/// The forms that every reader must read alike: UTF-8 without and with a mark, UTF-16LE and UTF-16BE, each with LF and CRLF.
pub fn saved_forms(text: &str) -> Vec<Vec<u8>> {
    let mut forms = Vec::new();
    for text in [text.to_owned(), text.replace('\n', "\r\n")] {
        let marked = format!("{BYTE_ORDER_MARK}{text}");
        forms.push(text.into_bytes());
        forms.push(marked.as_bytes().to_vec());
        forms.push(marked.encode_utf16().flat_map(u16::to_le_bytes).collect());
        forms.push(marked.encode_utf16().flat_map(u16::to_be_bytes).collect());
    }
    forms
}
