//! Statistics of a few numbers. Each function has a result for every input: for samples without variance, with one value, or
//! empty ones.

/// The middle value of a list, 0 when it is empty; the mean of the middle two when even.
pub(crate) fn median(values: impl IntoIterator<Item = u64>) -> f64 {
    let mut sorted: Vec<u64> = values.into_iter().collect();
    sorted.sort_unstable();
    match (sorted.len(), sorted.len() / 2) {
        (0, _) => 0.0,
        (n, half) if n % 2 == 1 => sorted[half] as f64,
        (_, half) => (sorted[half - 1] as f64 + sorted[half] as f64) / 2.0,
    }
}

/// The mean of a list, 0 when it is empty.
pub(crate) fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / (values.len() as f64).max(1.0)
}

/// The standard error of the mean of a list, 0 with fewer than two values.
pub(crate) fn standard_error(values: &[f64]) -> f64 {
    let (count, mean) = (values.len() as f64, mean(values));
    let squares: f64 = values.iter().map(|value| (value - mean).powi(2)).sum();
    match values.len() {
        0 | 1 => 0.0,
        _ => (squares / (count - 1.0) / count).sqrt(),
    }
}

/// How many standard deviations a sum of squares with this many degrees of freedom is above the expected one, by Wilson and
/// Hilferty's cube root; 0 without freedom.
pub(crate) fn chi_squared_sigmas(sum: f64, freedom: f64) -> f64 {
    let variance = 2.0 / (9.0 * freedom);
    let sigmas = ((sum / freedom).cbrt() - 1.0 + variance) / variance.sqrt();
    if sigmas.is_finite() { sigmas } else { 0.0 }
}

/// The change from one figure to another as text, `+5.1 %`. A change from 0 has no percentage.
pub(crate) fn change(from: f64, to: f64) -> String {
    match from == 0.0 {
        true => "from nothing".into(),
        false => format!("{:+.1} %", 100.0 * (to - from) / from),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_is_the_middle() {
        assert_eq!(median([]), 0.0);
        assert_eq!(median([3, 1, 2]), 2.0);
        assert_eq!(median([4, 1, 2, 3]), 2.5);
    }

    #[test]
    fn constant_samples_have_statistics() {
        for values in [&[][..], &[7.0], &[7.0, 7.0], &[7.0; 10], &[0.0; 12]] {
            assert_eq!(standard_error(values), 0.0, "{values:?}");
        }
        assert_eq!(chi_squared_sigmas(f64::NAN, 3.0), 0.0);
        assert_eq!(chi_squared_sigmas(5.0, 0.0), 0.0);
        // The tables' values for probabilities of 5 % and 1 %.
        assert!((chi_squared_sigmas(18.307, 10.0) - 1.645).abs() < 0.01);
        assert!((chi_squared_sigmas(112.329, 80.0) - 2.326).abs() < 0.01);
    }

    #[test]
    fn there_is_no_part_of_nothing() {
        assert_eq!(change(0.0, 99_981.5), "from nothing");
        assert_eq!(change(200.0, 190.0), "-5.0 %");
    }
}
