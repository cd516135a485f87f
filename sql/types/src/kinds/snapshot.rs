//! `pg_snapshot` and `txid_snapshot`: the transactions that had ended at some time. A value is stored in its binary
//! format: the number of running transactions, `xmin`, `xmax`, and their ids.

use pontoon_base::error::{SqlError, SqlState};

use crate::datum::Datum;
use crate::oid::Oid;
use crate::other::{OtherValue, TypeOps};

pub const TXID_SNAPSHOT: Oid = Oid(2970);
pub const PG_SNAPSHOT: Oid = Oid(5038);

macro_rules! operations {
    ($ty:ident) => {
        TypeOps {
            oid: $ty,
            input: |text| Ok(Snapshot::parse(text)?.datum($ty)),
            receive: |bytes| {
                Ok(Snapshot::decode(bytes)
                    .ok_or_else(invalid_bytes)?
                    .datum($ty))
            },
            output: |bytes| Some(Snapshot::decode(bytes)?.text()),
            send: |bytes| Snapshot::decode(bytes).map(|_| bytes.to_vec()),
        }
    };
}

pub(crate) const OF_TXIDS: TypeOps = operations!(TXID_SNAPSHOT);
pub(crate) const OF_XID8S: TypeOps = operations!(PG_SNAPSHOT);

/// The transactions below `xmax` had ended, but for the `running` ones. None of these is below `xmin`.
pub struct Snapshot {
    pub xmin: u64,
    pub xmax: u64,
    /// Ascending.
    pub running: Vec<u64>,
}

fn invalid_bytes() -> SqlError {
    let message = "invalid external pg_snapshot data";
    SqlError::new(SqlState::INVALID_BINARY_REPRESENTATION, message)
}

impl Snapshot {
    fn checked(xmin: u64, xmax: u64, mut running: Vec<u64>) -> Option<Self> {
        let is_within = |id: &u64| (xmin..xmax).contains(id);
        let is_valid =
            0 < xmin && xmin <= xmax && running.is_sorted() && running.iter().all(is_within);
        running.dedup();
        is_valid.then_some(Self {
            xmin,
            xmax,
            running,
        })
    }

    fn parse(text: &str) -> Result<Self, SqlError> {
        let number = |own: &str| own.trim_ascii_start().parse().ok();
        let parsed = || {
            let [xmin, xmax, list] = Vec::from_iter(text.split(':')).try_into().ok()?;
            let running = list
                .split_terminator(',')
                .map(number)
                .collect::<Option<_>>()?;
            Self::checked(number(xmin)?, number(xmax)?, running)
        };
        parsed().ok_or_else(|| {
            let message = format!("invalid input syntax for type pg_snapshot: \"{text}\"");
            SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, message)
        })
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (count, numbers) = bytes.split_first_chunk()?;
        let ([xmin, xmax, running @ ..], []) = numbers.as_chunks() else {
            return None;
        };
        let running = Vec::from_iter(running.iter().copied().map(u64::from_be_bytes));
        let is_whole = u32::from_be_bytes(*count) as usize == running.len();
        Self::checked(
            u64::from_be_bytes(*xmin),
            u64::from_be_bytes(*xmax),
            running,
        )
        .filter(|_| is_whole)
    }

    pub fn datum(&self, ty: Oid) -> Datum {
        let mut bytes = (self.running.len() as u32).to_be_bytes().to_vec();
        let numbers = [&self.xmin, &self.xmax].into_iter().chain(&self.running);
        bytes.extend(numbers.flat_map(|own| own.to_be_bytes()));
        OtherValue::datum(ty, &bytes)
    }

    fn text(&self) -> String {
        let running = Vec::from_iter(self.running.iter().map(u64::to_string));
        format!("{}:{}:{}", self.xmin, self.xmax, running.join(","))
    }

    /// Whether a transaction had ended.
    pub fn shows(&self, id: u64) -> bool {
        id < self.xmax && self.running.binary_search(&id).is_err()
    }
}
