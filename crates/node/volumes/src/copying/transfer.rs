//! Copies the changed files of one pass over a volume, in parallel, so that reading, hashing and sending overlap.

use std::fs::File;
use std::sync::atomic::Ordering;
use std::thread;

use parking_lot::Mutex;

use crate::error::{At, Error};
use crate::source::{Content, Piece, Source, Wanted, Writers};
use crate::target::Target;

use super::Progress;
use super::jobs::{self, Job, Part};
use super::known::Known;

/// The threads of a pass: enough to keep two nodes and the network busy. More would make disks seek.
pub const THREADS: usize = 4;

struct Transfer<'a> {
    target: &'a Target,
    source: &'a dyn Source,
    writers: Writers,
    known: Mutex<&'a mut Known>,
    progress: &'a Progress,
}

pub(super) fn run(
    target: &Target,
    source: &dyn Source,
    writers: Writers,
    jobs: &[Job<'_>],
    known: &mut Known,
    progress: &Progress,
) -> Result<(), Error> {
    in_parallel(jobs.iter(), |job| {
        let reusable = target.claim(&job.names)?;
        job.reusable.store(reusable, Ordering::Relaxed);
        job.hashes.truncate(reusable);
        Ok::<_, Error>(())
    })?;
    let transfer = Transfer { target, source, writers, known: Mutex::new(known), progress };
    in_parallel(jobs::requests(jobs), |parts| transfer.copy(&parts))
}

impl Transfer<'_> {
    fn copy(&self, parts: &[Part<'_>]) -> Result<(), Error> {
        let with_content: Vec<&Part<'_>> = parts.iter().filter(|part| part.length > 0).collect();
        let wanted = with_content.iter().map(|part| self.wanted(part)).collect::<Result<Vec<_>, _>>()?;
        if !wanted.is_empty() {
            // The pieces of one file follow each other.
            let mut open: Option<(u32, File)> = None;
            self.source.read(&wanted, &mut |pieces| {
                pieces.into_iter().try_for_each(|piece| self.write(&with_content, piece, &mut open))
            })?;
        }
        for part in parts {
            self.progress.compared.fetch_add(part.length, Ordering::Relaxed);
            if part.job.complete(part.length) {
                self.finish(part.job)?;
            }
        }
        Ok(())
    }

    fn wanted(&self, part: &Part<'_>) -> Result<Wanted, Error> {
        let entry = part.job.entry();
        let there = part.offset..part.job.reusable.load(Ordering::Relaxed).min(part.offset + part.length);
        let hashes = if there.is_empty() {
            Vec::new()
        } else {
            let file = self.target.file(&entry.path)?;
            part.job.hashes.get(&file, there).at("read", &self.target.shown(&entry.path))?
        };
        Ok(Wanted {
            path: entry.path.clone(),
            version: entry.version,
            offset: part.offset,
            length: part.length,
            hashes,
        })
    }

    fn write(&self, parts: &[&Part<'_>], piece: Piece, open: &mut Option<(u32, File)>) -> Result<(), Error> {
        let Some(part) = parts.get(piece.wanted as usize) else {
            return Err(Error::unexpected("this content was not requested", b""));
        };
        let path = &part.job.entry().path;
        let length = match &piece.content {
            Content::Data(data) => data.len() as u64,
            Content::Hole(length) => *length,
            Content::Changed if self.writers == Writers::Stopped => {
                return Err(Error::StillChanging { path: self.target.shown(path) });
            }
            Content::Changed => {
                part.job.is_stale.store(true, Ordering::Relaxed);
                return Ok(());
            }
        };
        let end = piece.offset.checked_add(length);
        if piece.offset < part.offset || end.is_none_or(|end| end > part.offset + part.length) {
            return Err(Error::unexpected("this content was not requested", path));
        }
        part.job.hashes.forget(piece.offset..piece.offset + length);
        let file = match open {
            Some((wanted, file)) if *wanted == piece.wanted => file,
            _ => &mut open.insert((piece.wanted, self.target.file(path)?)).1,
        };
        match piece.content {
            Content::Data(data) => {
                self.progress.sent.fetch_add(length, Ordering::Relaxed);
                self.target.write(path, file, &data, piece.offset)
            }
            Content::Hole(length) => self.target.punch(path, file, piece.offset, length),
            Content::Changed => Ok(()),
        }
    }

    fn finish(&self, job: &Job<'_>) -> Result<(), Error> {
        self.target.finish(job.entry())?;
        // A stale file must be read again, even if the next listing shows the same version: it can have been out of
        // reach for a moment, in a renamed directory.
        if !job.is_stale.load(Ordering::Relaxed) {
            let mut known = self.known.lock();
            job.names.iter().for_each(|name| known.finish(name));
        }
        Ok(())
    }
}

/// Executes `work` for each item with several threads. The first error stops all threads.
pub fn in_parallel<T: Send, E: Send>(
    items: impl Iterator<Item = T> + Send,
    work: impl Fn(T) -> Result<(), E> + Sync,
) -> Result<(), E> {
    let items = Mutex::new(items);
    let failed = Mutex::new(None);
    let run = || {
        while failed.lock().is_none() {
            let item = items.lock().next();
            let Some(item) = item else { break };
            if let Err(error) = work(item) {
                failed.lock().get_or_insert(error);
            }
        }
    };
    thread::scope(|scope| {
        for _ in 1..THREADS {
            // If a thread cannot be started, the others do its work.
            let _ = thread::Builder::new().name("volume-copy-scoped".to_owned()).spawn_scoped(scope, run);
        }
        run();
    });
    failed.into_inner().map_or(Ok(()), Err)
}
