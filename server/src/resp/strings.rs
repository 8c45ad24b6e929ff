//! What each command on one key means, in the record's operations. Connections, transactions and scripts share this definition.

use std::time::Duration;

use batchkv_protocol::record::{Change, Expiry, Returns, Update, When};
use batchkv_security::Rights;

use super::answers::Failure;
use super::commands::{self, Command, Job, Time, printed};
use super::operation_maker::Action;
use super::parse;
use super::replies::{Error, NO_INTEGER, SYNTAX};
use super::reply_tag::Format;

/// How a command is executed. All but the first need a buffered record.
#[derive(Debug, Clone, Copy)]
pub(super) enum Plan<'a> {
    Operation(Action<'a>, Format),
    ExpireIf(Expiry, Conditions),
    GetRange(i64, i64),
    SetRange(usize, &'a [u8]),
    AddFloat(&'a [u8]),
}

impl Plan<'_> {
    /// Whether the command counts as a hit or a miss.
    pub(super) fn is_lookup(&self) -> bool {
        match self {
            Self::Operation(Action::Get, _) | Self::GetRange(..) => true,
            Self::Operation(_, format) => format.is_lookup(),
            _ => false,
        }
    }
}

/// Reads the [time of the store's records](crate::executor::Executor::now).
pub(super) type Clock<'a> = &'a dyn Fn() -> Option<Duration>;

/// Whether `EXPIRE` has the options NX, XX, GT and LT.
pub(super) type Conditions = [bool; 4];

/// `arguments` follow the key, and their number is right. A command of many keys is planned for each of them.
#[inline]
pub(super) fn plan<'a>(
    command: &Command,
    arguments: &[&'a [u8]],
    rights: Rights,
    clock: Clock<'_>,
) -> Result<Plan<'a>, Error> {
    if let Some(failure) = arguments.iter().find_map(|it| Failure::of_value(it.len())) {
        return Err(failure.into());
    }
    let plan = match (command.job, arguments) {
        (Job::Get(format), _) => Plan::Operation(Action::Get, format),
        (Job::MultiGet, _) => Plan::Operation(Action::Get, Format::Plain),
        (Job::Exists, _) => Plan::Operation(Action::Get, Format::LastCounted),
        (Job::Delete, _) => Plan::Operation(Action::Delete, Format::LastCounted),
        (Job::Set | Job::MultiSet, [value]) => Plan::Operation(Action::Put(value), Format::Plain),
        (Job::Set, [value, options @ ..]) => {
            with_options(command, Update::put(value), options, clock)?
        }
        (Job::GetEx, options) => {
            with_options(command, Update::get().returns(Returns::Old), options, clock)?
        }
        (Job::SetEx(time), [number, value]) => update(
            Update::put(value).expiry(expiry(command, time, number, clock)?),
            Format::Plain,
        ),
        (Job::SetNx, [value]) => update(Update::put(value).when(When::Absent), Format::Changed),
        (Job::SetNx, _) => {
            return Err(
                "ERR MSETNX takes only one key here, because no write is atomic across keys".into(),
            );
        }
        (Job::GetSet, [value]) => update(Update::put(value).returns(Returns::Old), Format::Value),
        (Job::GetDel, _) => update(Update::delete().returns(Returns::Old), Format::Value),
        (Job::Append, [suffix]) => update(Update::append(suffix), Format::Length),
        (Job::Add(sign), []) => update(Update::increment(sign), Format::Number),
        (Job::Add(sign), [amount]) => {
            let amount = integer(amount)?
                .checked_mul(sign)
                .ok_or("ERR decrement would overflow")?;
            update(Update::increment(amount), Format::Number)
        }
        (Job::Ttl(format), _) => update(Update::new(Change::Keep), format),
        (Job::Persist, _) => update(Update::expire(Expiry::Never), Format::Changed),
        (Job::Expire(time), [number, options @ ..]) => {
            match (conditions(options)?, expiry(command, time, number, clock)?) {
                ([false, false, false, false], expiry) => {
                    update(Update::expire(expiry), Format::LastCounted)
                }
                ([true, ..], Expiry::In(millis)) => {
                    update(Update::expire(Expiry::KeepOrIn(millis)), Format::Changed)
                }
                (conditions, expiry) => Plan::ExpireIf(expiry, conditions),
            }
        }
        (Job::GetRange, [first, last]) => Plan::GetRange(integer(first)?, integer(last)?),
        (Job::SetRange, [offset, bytes]) => Plan::SetRange(
            integer(offset)?
                .try_into()
                .map_err(|_| "ERR offset is out of range")?,
            bytes,
        ),
        (Job::AddFloat, [amount]) => Plan::AddFloat(amount),
        _ => return Err(SYNTAX.into()),
    };
    // These writes reveal a value.
    if let Plan::AddFloat(_) | Plan::Operation(_, Format::Value | Format::Number) = plan {
        commands::check_rights(command, Rights::READ, rights)?;
    }
    Ok(plan)
}

fn update(update: Update<'_>, format: Format) -> Plan<'_> {
    Plan::Operation(Action::Update(update), format)
}

pub(super) fn integer(text: &[u8]) -> Result<i64, Error> {
    Ok(parse::integer(text).ok_or(NO_INTEGER)?)
}

/// Applies the options of `SET` or `GETEX`.
fn with_options<'a>(
    command: &Command,
    mut base: Update<'a>,
    options: &[&[u8]],
    clock: Clock<'_>,
) -> Result<Plan<'a>, Error> {
    const TIMES: [(&str, Time); 4] = [
        ("ex", Time::Secs),
        ("px", Time::Millis),
        ("exat", Time::AtSecs),
        ("pxat", Time::AtMillis),
    ];
    let is_set = command.job == Job::Set;
    let (untimed, untimed_expiry) = if is_set {
        ("keepttl", Expiry::Keep)
    } else {
        ("persist", Expiry::Never)
    };
    let (mut options, mut timed) = (options.iter(), None);
    while let Some(option) = options.next() {
        let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
        match TIMES.iter().find(|(name, _)| is(name)) {
            Some(&(_, time))
                if base.expiry != untimed_expiry
                    && timed.is_none_or(|(earlier, _)| earlier == time) =>
            {
                timed = Some((time, options.next().ok_or(SYNTAX)?));
            }
            _ if is(untimed) && timed.is_none() => base.expiry = untimed_expiry,
            _ if is_set && is("nx") && base.when != When::Present => base.when = When::Absent,
            _ if is_set && is("xx") && base.when != When::Absent => base.when = When::Present,
            _ if is_set && is("get") => base.returns = Returns::Old,
            _ => return Err(SYNTAX.into()),
        }
    }
    if let Some((time, number)) = timed {
        base.expiry = expiry(command, time, number, clock)?;
    }
    Ok(update(
        base,
        if base.returns == Returns::Old {
            Format::Value
        } else {
            Format::Plain
        },
    ))
}

/// Only the `EXPIRE` family accepts times below 1, which delete the record.
fn expiry(command: &Command, time: Time, number: &[u8], clock: Clock<'_>) -> Result<Expiry, Error> {
    let unit = if matches!(time, Time::Secs | Time::AtSecs) {
        1000
    } else {
        1
    };
    let fits = |millis: i64| {
        millis < i64::MAX / 2
            || millis
                .checked_add(clock().unwrap_or_default().as_millis() as i64)
                .is_some()
    };
    match (integer(number)?.checked_mul(unit), time) {
        (Some(..=0), _) if matches!(command.job, Job::Expire(_)) => Ok(Expiry::At(1)),
        (Some(millis @ 1..), Time::AtSecs | Time::AtMillis) => Ok(Expiry::At(millis as u64)),
        (Some(millis @ 1..), _) if fits(millis) => Ok(Expiry::In(millis as u64)),
        _ => Err(format!("ERR invalid expire time in '{}' command", command.name).into()),
    }
}

fn conditions(options: &[&[u8]]) -> Result<Conditions, Error> {
    let mut given = [false; 4];
    for option in options {
        let at = [b"nx", b"xx", b"gt", b"lt"]
            .iter()
            .position(|name| option.eq_ignore_ascii_case(*name));
        given[at.ok_or_else(|| [b"ERR Unsupported option ", printed(option, 128)].concat())?] =
            true;
    }
    match given {
        [true, xx, gt, lt] if xx || gt || lt => {
            Err("ERR NX and XX, GT or LT options at the same time are not compatible".into())
        }
        [.., true, true] => Err("ERR GT and LT options at the same time are not compatible".into()),
        _ => Ok(given),
    }
}

/// The bytes from `first` to `last`, which count from the end if they are negative.
pub(super) fn range(value: &[u8], first: i64, last: i64) -> &[u8] {
    let place = |at: i64| if at < 0 { (at + value.len() as i64).max(0) } else { at } as usize;
    let part = value.get(place(first)..value.len().min(place(last) + 1));
    part.filter(|_| first >= 0 || first <= last)
        .unwrap_or_default()
}

/// The sum with up to 17 decimal places. Decimal arithmetic gives 0.3 for 0.1 and 0.2, as Redis' long double does.
pub(super) fn add_floats(terms: [&[u8]; 2]) -> Result<String, Error> {
    const ONE: u128 = 10_u128.pow(17);
    let decimal = |text: &str| {
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        format!("{whole}{fraction:0<17.17}")
            .parse::<i128>()
            .ok()
            .filter(|_| !text.contains(['e', 'E']))
    };
    let [Some(left), Some(right)] = terms.map(|term| {
        let text = str::from_utf8(term).ok()?;
        let float = text.parse::<f64>().ok().filter(|it| !it.is_nan())?;
        Some((float, decimal(text).or_else(|| decimal(&float.to_string()))))
    }) else {
        return Err("ERR value is not a valid float".into());
    };
    match (
        left.0 + right.0,
        left.1
            .zip(right.1)
            .and_then(|(left, right)| left.checked_add(right)),
    ) {
        (_, Some(sum)) => {
            let (sign, size) = (if sum < 0 { "-" } else { "" }, sum.unsigned_abs());
            let text = format!("{sign}{}.{:017}", size / ONE, size % ONE);
            Ok(text.trim_end_matches('0').trim_end_matches('.').to_owned())
        }
        (sum, None) if sum.is_finite() => Ok(sum.to_string()),
        _ => Err("ERR increment would produce NaN or Infinity".into()),
    }
}
