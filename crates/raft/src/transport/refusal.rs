//! The reason for which a hello was not admitted, as a code. [`HelloReply`] is a released format that has only a text for
//! operators. So the code follows the answer and the version.

use super::admission::HelloReply;

/// The reasons on which the connecting node acts. The numbers are used on the wire: never reuse one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum RefusalCode {
    Other = 0,
    /// The data directory of the connecting node is a copy, or was rolled back.
    OutdatedDirectory = 1,
    /// The node has connected to itself.
    OwnAddress = 2,
    /// The answering node was recovered without a quorum. It signs no removal while it is sealed.
    RecoveredAndSealed = 3,
}

/// The answer to a hello that is not admitted.
#[derive(Debug)]
pub(super) struct Refusal {
    pub(super) reply: HelloReply,
    pub(super) code: RefusalCode,
}

impl From<HelloReply> for Refusal {
    fn from(reply: HelloReply) -> Refusal {
        Refusal { reply, code: RefusalCode::Other }
    }
}

impl RefusalCode {
    /// Returns the byte that follows `reply` and the version. The other variants are their own reason.
    pub(super) fn encode_after(self, reply: &HelloReply) -> Option<u8> {
        matches!(reply, HelloReply::Refused(_) | HelloReply::Retry(_)).then_some(self as u8)
    }

    /// Returns the code of an encoded answer.
    pub(super) fn decode(answer: &[u8]) -> RefusalCode {
        let Ok((reply, rest)) = postcard::take_from_bytes::<HelloReply>(answer) else { return RefusalCode::Other };
        let code = postcard::from_bytes::<(u32, u8)>(rest).ok().map(|(_version, code)| code);
        match (reply, code) {
            (HelloReply::Refused(_), Some(1)) => RefusalCode::OutdatedDirectory,
            (HelloReply::Retry(_), Some(2)) => RefusalCode::OwnAddress,
            (HelloReply::Retry(_), Some(3)) => RefusalCode::RecoveredAndSealed,
            _ => RefusalCode::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::admission::{decode_versioned, encode_versioned};

    #[test]
    fn the_code_decides_and_not_the_text() {
        for (reply, code, byte) in [
            (HelloReply::Refused("this directory is a copy".into()), RefusalCode::Other, 0),
            (HelloReply::Refused("reworded".into()), RefusalCode::OutdatedDirectory, 1),
            (HelloReply::Retry("reworded".into()), RefusalCode::OwnAddress, 2),
            (HelloReply::Retry("reworded".into()), RefusalCode::RecoveredAndSealed, 3),
        ] {
            assert_eq!(code.encode_after(&reply), Some(byte));
            let answer = |byte| [encode_versioned(&reply, 5), vec![byte]].concat();
            assert_eq!(RefusalCode::decode(&answer(byte)), code);
            assert_eq!(RefusalCode::decode(&answer(200)), RefusalCode::Other, "a code of a later release");
            assert_eq!(decode_versioned(&answer(byte)).ok(), Some((reply.clone(), 5)));
        }
    }
}
