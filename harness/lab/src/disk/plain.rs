//! Copies a tree from and to plain files, with its holes, links, sockets, times and extended attributes.

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use nix::libc::{S_IFDIR, S_IFLNK, S_IFREG};
use rustix::fs::{AtFlags, CWD, FileType, Mode, SeekFrom, Timestamps, XattrFlags};

use super::DiskModel;
use super::blocks::BLOCK;
use super::content::Content;
use super::inode::Attributes;
use super::tree::{ROOT, Tree};

const CHUNK_BYTES: usize = 1 << 20;
/// The kernel's limit on a value, and on the list of names.
const XATTR_BYTES_MAX: usize = 1 << 16;

impl Tree {
    /// Loads a directory as durable contents.
    pub(super) fn load(dir: &Path, model: DiskModel) -> io::Result<Tree> {
        let mut tree = Tree::new(DiskModel::Strict);
        tree.load_entries(ROOT, dir, &mut HashMap::new())?;
        tree.load_attributes(ROOT, dir, &dir.metadata()?)?;
        tree.sync_all();
        tree.model = model;
        Ok(tree)
    }

    /// Writes the tree into an empty directory.
    pub(super) fn save(&self, dir: &Path) -> io::Result<()> {
        self.save_entries(ROOT, dir, &mut HashMap::new())?;
        save_attributes(&self.inode(ROOT)?.attributes, S_IFDIR, dir)
    }

    fn load_entries(
        &mut self,
        parent: u64,
        dir: &Path,
        linked: &mut HashMap<(u64, u64), u64>,
    ) -> io::Result<()> {
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let (name, path, metadata) = (entry.file_name(), entry.path(), entry.metadata()?);
            let id = (metadata.dev(), metadata.ino());
            let ino = if let Some(&ino) = linked.get(&id) {
                self.link(ino, (parent, &name))?;
                ino
            } else {
                let target = if metadata.is_symlink() { fs::read_link(&path)? } else { PathBuf::new() };
                let ino = self.create(parent, Some(&name), metadata.mode(), target.as_os_str().as_bytes())?;
                if metadata.is_dir() {
                    self.load_entries(ino, &path, linked)?;
                } else if metadata.is_file() {
                    load_content(self.file_mut(ino)?, &File::open(&path)?)?;
                }
                linked.extend((!metadata.is_dir() && metadata.nlink() > 1).then_some((id, ino)));
                ino
            };
            self.load_attributes(ino, &path, &metadata)?;
        }
        Ok(())
    }

    fn load_attributes(&mut self, ino: u64, path: &Path, metadata: &Metadata) -> io::Result<()> {
        let (attributes, modified) = (&mut self.inode_mut(ino)?.attributes, metadata.modified()?.into());
        (attributes.mode, attributes.accessed) = (metadata.mode(), metadata.accessed()?.into());
        (attributes.modified, attributes.changed) = (modified, modified);
        let mut names = Vec::with_capacity(XATTR_BYTES_MAX);
        // The file system may have none. Those of other namespaces belong to the machine.
        let _ = rustix::fs::llistxattr(path, rustix::buffer::spare_capacity(&mut names));
        for name in names.split(|byte| *byte == 0).filter(|name| name.starts_with(b"user.")) {
            let (name, mut value) =
                (OsString::from(OsStr::from_bytes(name)), Vec::with_capacity(XATTR_BYTES_MAX));
            rustix::fs::lgetxattr(path, &name, rustix::buffer::spare_capacity(&mut value))?;
            value.shrink_to_fit();
            attributes.extended.insert(name, value);
        }
        Ok(())
    }

    fn save_entries(&self, dir_ino: u64, dir: &Path, linked: &mut HashMap<u64, PathBuf>) -> io::Result<()> {
        for (name, &ino) in self.entries(dir_ino)? {
            let (path, inode) = (dir.join(name), self.inode(ino)?);
            if let Some(first) = linked.get(&ino) {
                fs::hard_link(first, &path)?;
                continue;
            }
            match (inode.content(), inode.kind()) {
                (None, _) => fs::create_dir(&path).and_then(|()| self.save_entries(ino, &path, linked))?,
                (Some(target), S_IFLNK) => symlink(OsStr::from_bytes(&target.read(0, usize::MAX)), &path)?,
                (Some(content), S_IFREG) => {
                    let file = File::create_new(&path)?;
                    file.set_len(content.size() as u64)?;
                    for (at, bytes) in content.blocks().nonzero() {
                        file.write_all_at(bytes, at as u64)?;
                    }
                }
                (_, kind) => rustix::fs::mknodat(CWD, &path, FileType::from_raw_mode(kind), Mode::RWXU, 0)?,
            }
            save_attributes(&inode.attributes, inode.kind(), &path)?;
            linked.extend((inode.links > 1 && inode.kind() != S_IFDIR).then_some((ino, path)));
        }
        Ok(())
    }
}

fn load_content(content: &mut Content, file: &File) -> io::Result<()> {
    let metadata = file.metadata()?;
    let (size, mut end) = (metadata.len(), 0);
    let to_usize = |offset: u64| usize::try_from(offset).map_err(io::Error::other);
    while end < size {
        let start = match rustix::fs::seek(file, SeekFrom::Data(end)) {
            Err(rustix::io::Errno::NXIO) => break,
            start => start?,
        };
        end = rustix::fs::seek(file, SeekFrom::Hole(start))?.min(start + CHUNK_BYTES as u64);
        let mut bytes = vec![0; to_usize(end - start)?];
        file.read_exact_at(&mut bytes, start)?;
        content.write(to_usize(start)?, &bytes, 0);
    }
    content.resize(to_usize(size)?);
    // Blocks that `fallocate` has reserved look like holes.
    if metadata.blocks() * 512 >= size && content.allocated() < content.size() {
        content.reserve(0..content.size().div_ceil(BLOCK));
    }
    Ok(())
}

fn save_attributes(attributes: &Attributes, kind: u32, path: &Path) -> io::Result<()> {
    for (name, value) in attributes.extended.iter().filter(|(name, _)| name.as_bytes().starts_with(b"user."))
    {
        match rustix::fs::lsetxattr(path, name, value, XattrFlags::empty()) {
            // A copy without them is better than none.
            Err(rustix::io::Errno::NOTSUP) => {}
            result => result?,
        }
    }
    if kind != S_IFLNK {
        // The harness must be able to delete the copy.
        let own = if kind == S_IFDIR { 0o700 } else { 0 };
        fs::set_permissions(path, Permissions::from_mode(attributes.mode & 0o777 | own))?;
    }
    let times = Timestamps {
        last_access: attributes.accessed.timespec(),
        last_modification: attributes.modified.timespec(),
    };
    Ok(rustix::fs::utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}
