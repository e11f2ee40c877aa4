//! The compression of a body while it streams. Whenever the replica pauses, the client gets all that it has sent.

use std::{
    io::{self, Write},
    task::Poll,
};

use flate2::{Compression, write::GzEncoder};
use hyper::body::Frame;

use crate::{core::encoding::Coding, download::Polled, worker::Counted};

pub(crate) struct Encoder {
    codec: Codec,
    /// Whether the codec has input that the client cannot decode yet.
    needs_flush: bool,
    is_finished: bool,
    trailers: Option<Frame<bytes::Bytes>>,
    _counted: Counted,
}

enum Codec {
    Gzip(GzEncoder<Vec<u8>>),
    Zstd(zstd::Encoder<'static, Vec<u8>>),
}

impl Codec {
    fn input(&mut self) -> &mut dyn Write {
        match self {
            Codec::Gzip(codec) => codec,
            Codec::Zstd(codec) => codec,
        }
    }

    fn output(&mut self) -> &mut Vec<u8> {
        match self {
            Codec::Gzip(codec) => codec.get_mut(),
            Codec::Zstd(codec) => codec.get_mut(),
        }
    }

    fn finish(&mut self) -> io::Result<()> {
        match self {
            Codec::Gzip(codec) => codec.try_finish(),
            Codec::Zstd(codec) => codec.do_finish(),
        }
    }
}

impl Encoder {
    /// Uses fast levels, and a window that keeps the state under 1 MiB.
    pub fn new(coding: Coding, counted: Counted) -> io::Result<Box<Encoder>> {
        let codec = match coding {
            Coding::Gzip => Codec::Gzip(GzEncoder::new(Vec::new(), Compression::new(3))),
            Coding::Zstd => {
                let mut codec = zstd::Encoder::new(Vec::new(), 1)?;
                codec.window_log(17)?;
                Codec::Zstd(codec)
            }
        };
        Ok(Box::new(Encoder {
            codec,
            needs_flush: false,
            is_finished: false,
            trailers: None,
            _counted: counted,
        }))
    }

    /// Returns the next compressed part of the body that `next` polls.
    pub fn poll_frame(&mut self, mut next: impl FnMut() -> Polled) -> Polled {
        while self.codec.output().is_empty() {
            if self.is_finished {
                return Poll::Ready(self.trailers.take().map(Ok));
            }
            match next()?.map(|frame| frame.map(Frame::into_data)) {
                Poll::Ready(Some(Ok(data))) => {
                    self.codec.input().write_all(&data)?;
                    self.needs_flush = true;
                }
                Poll::Ready(end) => {
                    (self.is_finished, self.trailers) = (true, end.and_then(Result::err));
                    self.codec.finish()?;
                }
                Poll::Pending if std::mem::take(&mut self.needs_flush) => self.codec.input().flush()?,
                Poll::Pending => return Poll::Pending,
            }
        }
        Poll::Ready(Some(Ok(Frame::data(std::mem::take(self.codec.output()).into()))))
    }
}
