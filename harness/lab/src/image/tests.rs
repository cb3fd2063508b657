//! Images that are built in memory, including hostile ones.

use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use serde_json::json;
use tar::EntryType::{self, Char, Directory, GNULongName, Link, Regular, Symlink};

use super::oci::architecture;
use super::{Cache, Image, digest};

/// The type, the name, and the content or the link's target. Names are written unchecked.
type Entry<'a> = (EntryType, &'a str, &'a str);

fn tar(entries: &[Entry<'_>]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for &(kind, name, text) in entries {
        let mut header = tar::Header::new_gnu();
        let content = if matches!(kind, Link | Symlink) { "" } else { text };
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        if content.is_empty() {
            header.as_old_mut().linkname[..text.len()].copy_from_slice(text.as_bytes());
        }
        header.set_entry_type(kind);
        header.set_mode(0o4055);
        header.set_size(content.len() as u64);
        header.set_cksum();
        builder.append(&header, content.as_bytes()).unwrap();
    }
    builder.into_inner().unwrap()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn config(layers: &[Vec<u8>]) -> Vec<u8> {
    let digests = Vec::from_iter(layers.iter().map(|layer| digest(layer)));
    let config = json!({"Entrypoint": ["/app"], "Volumes": null, "Healthcheck": {"Test": ["CMD", "/check"]},
        "Shell": ["/bin/bash", "-ec"]});
    let rootfs = json!({"type": "layers", "diff_ids": digests});
    json!({"os": "linux", "architecture": architecture(), "config": config, "rootfs": rootfs})
        .to_string()
        .into()
}

/// Writes an OCI layout whose one image has the tag `v1`.
fn write_layout(dir: &Path, config: &[u8], layers: &[Vec<u8>]) {
    fs::create_dir_all(dir.join("blobs/sha256")).unwrap();
    let blob = |bytes: &[u8]| {
        fs::write(dir.join("blobs").join(digest(bytes).replace(':', "/")), bytes).unwrap();
        let name = json!({"org.opencontainers.image.ref.name": "v1"});
        json!({"mediaType": "application/octet-stream", "digest": digest(bytes), "size": bytes.len(), "annotations": name})
    };
    let layers = Vec::from_iter(layers.iter().map(|layer| blob(layer)));
    let manifest = json!({"schemaVersion": 2, "config": blob(config), "layers": layers}).to_string();
    let index = |bytes: &[u8]| json!({"schemaVersion": 2, "manifests": [blob(bytes)]}).to_string();
    fs::write(dir.join("index.json"), index(index(manifest.as_bytes()).as_bytes())).unwrap();
}

fn load(dir: &Path, reference: &str) -> Result<Image, String> {
    Cache::at(dir.join("cache")).unwrap().load(reference, dir, None).map_err(|error| format!("{error:#}"))
}

fn load_layers(dir: &Path, layers: &[Vec<u8>]) -> Result<Image, String> {
    write_layout(&dir.join("oci"), &config(layers), layers);
    load(dir, "oci:oci:v1")
}

fn list(dir: &Path) -> Vec<String> {
    let mut names = Vec::new();
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        if entry.file_type().unwrap().is_dir() {
            names.extend(list(&entry.path()).iter().map(|inner| format!("{name}/{inner}")));
        } else {
            names.push(name);
        }
    }
    names.sort();
    names
}

#[test]
fn layers_replace_and_remove_the_files_of_lower_ones() {
    let dir = tempfile::tempdir().unwrap();
    let layers = [
        tar(&[
            (Regular, "a/old", ""),
            (Regular, "./b/gone", ""),
            (Regular, "/b/kept", "1"),
            (Char, "b/null", ""),
        ]),
        tar(&[(Regular, "a/new", "2"), (Regular, "a/.wh..wh..opq", ""), (Regular, "b/.wh.gone", "")]),
        tar(&[(Regular, "b/kept", "3"), (Link, "b/twin", "b/kept"), (Symlink, "b/link", "/a/new")]),
    ];
    let stored = [gzip(&layers[0]), zstd::encode_all(&*layers[1], 1).unwrap(), layers[2].clone()];
    write_layout(&dir.path().join("oci"), &config(&layers), &stored);
    let image = load(dir.path(), "oci:oci:v1").unwrap();
    assert_eq!(list(&image.root), ["a/new", "b/kept", "b/link", "b/twin"]);
    assert_eq!(fs::read(image.root.join("b/twin")).unwrap(), b"3");
    assert_eq!(image.root.join("a/new").metadata().unwrap().permissions().mode() & 0o7777, 0o455);
    assert_eq!(
        (image.id, image.health_check),
        (digest(&config(&layers)), vec!["CMD".into(), "/check".into()])
    );
    assert_eq!(image.shell, ["/bin/bash", "-ec"]);
    assert!(load(dir.path(), "oci:oci:v2").unwrap_err().contains("its names are: v1"));
}

#[test]
fn an_archive_may_be_compressed_and_a_pinned_image_outlasts_it() {
    let (dir, layer) = (tempfile::tempdir().unwrap(), tar(&[(Regular, "app", "1")]));
    let config = String::from_utf8(config(&[layer.clone(), layer.clone()])).unwrap();
    let manifest =
        r#"[{"Config": "c.json", "RepoTags": ["example/app:1"], "Layers": ["1/layer.tar", "2/layer.tar"]}]"#;
    let archive = tar(&[
        (Regular, "1/layer.tar", str::from_utf8(&layer).unwrap()),
        (Symlink, "2/layer.tar", "../1/layer.tar"),
        (Regular, "c.json", &config),
        (Regular, "manifest.json", manifest),
    ]);
    fs::write(dir.path().join("app.tar"), gzip(&archive)).unwrap();
    let image = load(dir.path(), "docker-archive:app.tar:app:1").unwrap();
    assert_eq!(list(&image.root), ["app"]);

    fs::write(dir.path().join("app.tar"), &archive[..700]).unwrap();
    assert!(load(dir.path(), "docker-archive:app.tar:app:1").is_err(), "a changed archive is read again");
    fs::write(dir.path().join("app.tar.xz"), b"\xfd7zXZ\0\0\x04").unwrap();
    assert!(load(dir.path(), "docker-archive:app.tar.xz").unwrap_err().contains("hint: run `xz -d`"));
    let cache = Cache::at(dir.path().join("cache")).unwrap();
    assert_eq!(cache.load("docker-archive:app.tar", dir.path(), Some(&image.id)).unwrap().root, image.root);
}

#[test]
fn hostile_layers_touch_nothing_outside_their_directory() {
    let dir = tempfile::tempdir_in("/tmp").unwrap();
    let (outside, secret) = (dir.path().join("outside"), dir.path().join("outside/secret"));
    fs::create_dir(&outside).unwrap();
    fs::write(&secret, "intact").unwrap();
    let before = [&outside, &secret].map(|path| path.metadata().unwrap().permissions());
    let (to_dir, to_file) = (outside.to_str().unwrap(), secret.to_str().unwrap());
    let (link, long) = ((Symlink, "x", to_dir), "n".repeat(2 << 20));
    // The layers, and the reason for the refusal if there is one.
    let cases: &[(&[&[Entry<'_>]], &str)] = &[
        (&[&[(Regular, "../../outside/secret", "bad")]], "`..`"),
        (&[&[(Link, "x", "../../outside/secret")]], "`..`"),
        (&[&[(Link, "x", to_file), (Regular, "x", "bad")]], "same layer"),
        (&[&[link, (Regular, "x/secret", "bad")]], "through a link"),
        (&[&[link, (Directory, "x/new/deeper", "")]], "through a link"),
        (&[&[link, (Link, "y", "x/secret")]], "through a link"),
        (&[&[link, (Link, "y", "x"), (Regular, "y/secret", "bad")]], "through a link"),
        (&[&[(GNULongName, "././@LongLink", &long), (Regular, "x", "")]], "1 MiB"),
        (&[&[(Regular, to_file, "bad")]], ""),
        (&[&[(Symlink, "x", to_file), (Regular, "x", "bad")]], ""),
        (&[&[link, (Directory, "x", ""), (Regular, "x/secret", "bad")]], ""),
        (&[&[(Symlink, ".", to_dir), (Regular, "secret", "bad")]], ""),
        (&[&[link], &[(Regular, "x/secret", "bad")]], ""),
        (&[&[link], &[(Regular, "x/.wh.secret", "")]], ""),
        (&[&[link], &[(Regular, "x/.wh..wh..opq", "")]], ""),
        (&[&[link], &[(Regular, ".wh.x", ""), (Regular, ".wh...", ""), (Regular, ".wh.", "")]], ""),
    ];
    for (number, (layers, reason)) in cases.iter().enumerate() {
        let layers = Vec::from_iter(layers.iter().map(|entries| tar(entries)));
        let error = load_layers(dir.path(), &layers).err().unwrap_or_default();
        assert!(error.contains(reason) && error.is_empty() == reason.is_empty(), "case {number}: {error}");
        assert_eq!(
            (list(&outside), fs::read(&secret).unwrap()),
            (vec!["secret".into()], b"intact".into()),
            "{number}"
        );
        assert_eq!(
            [&outside, &secret].map(|path| path.metadata().unwrap().permissions()),
            before,
            "case {number}"
        );
    }
}

#[test]
fn wrong_digests_and_sizes_are_refused_and_leave_nothing_in_the_cache() {
    let (dir, good) = (tempfile::tempdir().unwrap(), [tar(&[(Regular, "app", "good")])]);
    let layout = dir.path().join("oci");
    write_layout(&layout, &config(&good), &[tar(&[(Regular, "app", "evil")])]);
    assert!(load(dir.path(), "oci:oci").unwrap_err().contains("its digest is"));
    fs::write(layout.join("blobs").join(digest(&config(&good)).replace(':', "/")), config(&[])).unwrap();
    assert!(load(dir.path(), "oci:oci").unwrap_err().contains("does not match its digest"));

    let escaping = String::from_utf8(config(&good)).unwrap().replace(&digest(&good[0]), "sha256:../../x");
    write_layout(&layout, escaping.as_bytes(), &good);
    assert!(load(dir.path(), "oci:oci").unwrap_err().contains("not a SHA-256 digest"));

    let mut header = tar::Header::new_gnu();
    header.set_path("huge").unwrap();
    header.set_size(1 << 40);
    header.set_cksum();
    assert!(load_layers(dir.path(), &[header.as_bytes().to_vec()]).unwrap_err().contains("over 32 GiB"));
    assert_eq!(list(&dir.path().join("cache")), ["lock"]);
    assert!(load(dir.path(), "--help").unwrap_err().contains("not a reference"));
}
