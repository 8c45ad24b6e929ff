//! Numbers as text.

/// A count with thousands separated: `13,456,789`.
pub fn grouped(count: u64) -> String {
    let digits = count.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (i, digit) in digits.chars().enumerate() {
        if i > 0 && (digits.len() - i).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// A count with its noun: `1 client`, `2 clients`.
pub fn counted(count: usize, thing: &str) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} {thing}{plural}")
}

/// Milliseconds with as many digits as tell something.
pub fn millis_text(millis: f64) -> String {
    match millis {
        ..1.0 => format!("{millis:.3}"),
        ..100.0 => format!("{millis:.1}"),
        _ => grouped(millis.round() as u64),
    }
}

/// A part of a whole as a percentage, at most 100 %: the kernel's counters can exceed the whole by a little.
pub(crate) fn percent(part: f64) -> String {
    format!("{:.0} %", 100.0 * part.min(1.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_is_singular() {
        let texts = [0, 1, 2].map(|count| counted(count, "core"));
        assert_eq!(texts, ["0 cores", "1 core", "2 cores"]);
    }

    #[test]
    fn thousands_are_separated() {
        let texts = [0, 999, 1000, 13_456_789].map(grouped);
        assert_eq!(texts, ["0", "999", "1,000", "13,456,789"]);
    }
}
