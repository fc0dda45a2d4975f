//! What is in a datagram. Both ends are of one build: no versions, and what can't be read is a bug.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use lakeport_rpc::Frame;

/// A datagram.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Datagram {
    /// Number of the call, chosen by the caller.
    pub(super) call: u64,
    pub(super) message: Message,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Message {
    /// Is anybody there?
    Hello,
    Welcome,
    /// A call of a method of the Raft service; several frames are a stream.
    Call {
        method: String,
        allowed_ms: u64,
        is_stream: bool,
        frames: Vec<Frame>,
    },
    Answer(Frame),
    /// Nothing was done.
    Refused(String),
}

impl Datagram {
    pub(super) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u64(self.call);
        match &self.message {
            Message::Hello => out.put_u8(0),
            Message::Welcome => out.put_u8(1),
            Message::Call { method, allowed_ms, is_stream, frames } => {
                out.put_u8(2);
                put(&mut out, method.as_bytes());
                out.put_u64(*allowed_ms);
                out.put_u8(u8::from(*is_stream));
                for frame in frames {
                    put(&mut out, &frame.head);
                    put(&mut out, &frame.body);
                }
            }
            Message::Answer(frame) => {
                out.put_u8(3);
                put(&mut out, &frame.head);
                put(&mut out, &frame.body);
            }
            Message::Refused(reason) => {
                out.put_u8(4);
                put(&mut out, reason.as_bytes());
            }
        }
        out.freeze()
    }

    pub(super) fn decode(mut from: Bytes) -> Self {
        let call = from.get_u64();
        let message = match from.get_u8() {
            0 => Message::Hello,
            1 => Message::Welcome,
            2 => {
                let method = take_text(&mut from);
                let allowed_ms = from.get_u64();
                let is_stream = from.get_u8() == 1;
                let mut frames = Vec::new();
                while !from.is_empty() {
                    frames.push(take_frame(&mut from));
                }
                Message::Call { method, allowed_ms, is_stream, frames }
            }
            3 => Message::Answer(take_frame(&mut from)),
            4 => Message::Refused(take_text(&mut from)),
            kind => unreachable!("no message of kind {kind} is ever sent"),
        };
        Self { call, message }
    }
}

fn put(out: &mut BytesMut, bytes: &[u8]) {
    out.put_u32(u32::try_from(bytes.len()).expect("frames are small"));
    out.put_slice(bytes);
}

fn take(from: &mut Bytes) -> Bytes {
    let len = from.get_u32() as usize;
    from.split_to(len)
}

fn take_text(from: &mut Bytes) -> String {
    String::from_utf8_lossy(&take(from)).into_owned()
}

fn take_frame(from: &mut Bytes) -> Frame {
    Frame { head: take(from), body: take(from) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn datagrams_come_back() {
        let frame = |n: u8| Frame {
            head: Bytes::from(vec![n; 3]),
            body: Bytes::from(vec![n; usize::from(n)]),
        };
        let messages = [
            Message::Hello,
            Message::Welcome,
            Message::Call {
                method: "append".into(),
                allowed_ms: 7,
                is_stream: true,
                frames: vec![frame(0), frame(9)],
            },
            Message::Answer(frame(2)),
            Message::Refused("not now".into()),
        ];
        for message in messages {
            let datagram = Datagram { call: 5, message };
            assert_eq!(Datagram::decode(datagram.encode()), datagram);
        }
    }
}
