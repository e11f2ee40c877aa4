//! Builds the trees of a snapshot from nodes that are sorted by their paths.

use std::path::{Path, PathBuf};

use rustic_core::TreeId;
use rustic_core::repofile::{BlobType, Metadata, Node, NodeType, Tree};

use super::packer::Packer;
use crate::error::Error;

pub(super) struct Trees<'a> {
    packer: &'a Packer<'a>,
    /// The directory that gets the next nodes, and those that it has so far.
    path: PathBuf,
    tree: Tree,
    /// For each name in `path`: its node, and the tree that will contain it.
    open: Vec<(Node, Tree)>,
}

impl<'a> Trees<'a> {
    pub(super) fn new(packer: &'a Packer<'a>) -> Trees<'a> {
        Trees { packer, path: "/".into(), tree: Tree::default(), open: Vec::new() }
    }

    /// Adds the node at an absolute path, and the directories above it that have no nodes of their own.
    pub(super) fn add(&mut self, path: &Path, node: Node) -> Result<(), Error> {
        let parent = path.parent().unwrap_or(path);
        self.leave_for(parent)?;
        for name in parent.iter().skip(self.open.len() + 1) {
            self.enter(Node::new_node(
                name,
                NodeType::Dir,
                Metadata { mode: Some(0o755), ..Metadata::default() },
            ));
        }
        if node.is_dir() {
            self.enter(node);
        } else {
            self.tree.nodes.push(node);
        }
        Ok(())
    }

    /// Returns the root.
    pub(super) fn finish(mut self) -> Result<TreeId, Error> {
        self.leave_for(Path::new("/"))?;
        self.store()
    }

    fn enter(&mut self, directory: Node) {
        self.path.push(directory.name());
        self.open.push((directory, std::mem::take(&mut self.tree)));
    }

    /// Stores the open directories that do not contain a path.
    fn leave_for(&mut self, path: &Path) -> Result<(), Error> {
        while !path.starts_with(&self.path)
            && let Some((mut directory, outer)) = self.open.pop()
        {
            directory.subtree = Some(self.store()?);
            self.tree = outer;
            self.tree.nodes.push(directory);
            self.path.pop();
        }
        Ok(())
    }

    fn store(&self) -> Result<TreeId, Error> {
        let (blob, id) = self.tree.serialize().map_err(|error| Error::Invalid(error.to_string()))?;
        self.packer.objects.progress.report();
        self.packer.add(BlobType::Tree, *id, &blob).map(|()| id)
    }
}
