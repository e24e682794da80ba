//! The files of an image that say who its users are. A lookup visits each layer, so their content is cached.

use std::collections::VecDeque;
use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;

use images::Image;
use parking_lot::Mutex;

/// No file is read further.
const FILE_BYTES_MAX: u64 = 1 << 20;
const CACHED_MAX: usize = 16;

struct Cached {
    layers: Vec<PathBuf>,
    file: &'static str,
    text: Arc<str>,
}

static CACHE: Mutex<VecDeque<Cached>> = Mutex::new(VecDeque::new());

pub fn text(image: &Image, file: &'static str) -> Option<Arc<str>> {
    if let Some(cached) = CACHE.lock().iter().find(|it| it.file == file && it.layers == image.layers) {
        return Some(cached.text.clone());
    }
    // Most files then take one read.
    let mut bytes = Vec::with_capacity(4096);
    image.open(file)?.take(FILE_BYTES_MAX).read_to_end(&mut bytes).ok()?;
    let text = Arc::<str>::from(String::from_utf8_lossy(&bytes));
    // Stored layers are named by their content. A directory from `--image-root` can change.
    if image.record.is_some() {
        let mut cache = CACHE.lock();
        cache.truncate(CACHED_MAX - 1);
        cache.push_front(Cached { layers: image.layers.clone(), file, text: text.clone() });
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stored_image_is_read_once() {
        for (record, expected) in [(Some("record".into()), "old"), (None, "new")] {
            let root = tempfile::tempdir().unwrap();
            let image = Image { layers: vec![root.path().to_owned()], record, ..Image::default() };
            let read = ["old", "new"].map(|content| {
                std::fs::write(root.path().join("passwd"), content).unwrap();
                text(&image, "passwd").unwrap().to_string()
            });
            assert_eq!(read, ["old", expected]);
            assert_eq!(text(&image, "group"), None);
        }
    }
}
