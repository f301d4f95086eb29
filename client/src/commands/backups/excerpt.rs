//! Finds the parts of a tar archive that hold some paths, so that `backup extract` need not read the rest.

use std::io::{self, Read, Seek};
use std::ops::Range;
use std::path::Path;

const BLOCK_BYTES: u64 = 512;

/// Returns ranges that form an archive with at least the members at and below `paths`.
pub(super) fn ranges(archive: impl Read + Seek, paths: &[String]) -> io::Result<Vec<Range<u64>>> {
    let mut archive = tar::Archive::new(archive);
    let mut kept = Vec::new();
    // The next member's extended headers start where the previous member ends.
    let (mut kept_from, mut previous_end) = (0, Some(0));
    for entry in archive.entries_with_seek()? {
        let mut entry = entry?;
        let has_sparse_keys = entry.pax_extensions()?.is_some_and(|mut all| {
            all.any(|extension| extension.is_ok_and(|it| it.key_bytes().starts_with(b"GNU.sparse")))
        });
        let kind = entry.header().entry_type();
        // The library does not tell where a sparse file in GNU's format ends.
        let end = (!kind.is_gnu_sparse())
            .then(|| entry.raw_file_position() + entry.size().next_multiple_of(BLOCK_BYTES));
        let path = entry.path_bytes();
        let path = String::from_utf8_lossy(&path);
        let is_needed = has_sparse_keys
            || !kind.is_file()
            || paths
                .iter()
                .any(|wanted| is_pattern(wanted) || Path::new(&*path).starts_with(wanted));
        if !is_needed && let Some((start, end)) = previous_end.zip(end) {
            kept.extend((kept_from < start).then_some(kept_from..start));
            kept_from = end;
        }
        previous_end = end;
    }
    kept.push(kept_from..u64::MAX);
    Ok(kept)
}

/// Some versions of tar expand these characters.
pub(super) fn is_pattern(path: &str) -> bool {
    path.contains(['*', '?', '[', '\\'])
}

#[test]
fn an_excerpt_has_the_named_members_with_their_long_names() {
    let long = format!("a/{}", "x".repeat(200));
    let mut builder = tar::Builder::new(Vec::new());
    for name in ["ab", &long, &format!("b{long}"), "c", "d"] {
        let mut header = tar::Header::new_gnu();
        header.set_size(5000);
        builder.append_data(&mut header, name, &[7; 5000][..]).unwrap();
    }
    let whole = builder.into_inner().unwrap();
    let ranges = ranges(io::Cursor::new(&whole), &["a".into(), "c".into()]).unwrap();
    let part = |range: Range<u64>| {
        &whole[range.start as usize..range.end.min(whole.len() as u64) as usize]
    };
    let excerpt = Vec::from_iter(ranges.into_iter().map(part)).concat();
    let mut excerpt = tar::Archive::new(&excerpt[..]);
    let names = excerpt.entries().unwrap().map(|entry| entry.unwrap().path().unwrap().into_owned());
    assert_eq!(Vec::from_iter(names), [Path::new(&long), Path::new("c")]);
}
