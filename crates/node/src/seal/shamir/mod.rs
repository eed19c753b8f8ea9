//! Shamir's secret sharing over GF(2^8) (A. Shamir, "How to Share a Secret", 1979), byte by byte, in the share format
//! of the Vault API: the values of the polynomials at x, one byte for each byte of the secret, then x itself.

mod field;

use holdfast_base::runtime::Entropy;
use holdfast_base::secret::Secret;

/// Splits `secret` into `shares` parts. Any `threshold` of them give the secret; fewer reveal nothing about it.
///
/// # Errors
/// If the secret is empty, or not `2 <= threshold <= shares`.
pub fn split(secret: &[u8], shares: u8, threshold: u8, entropy: &Entropy) -> Result<Vec<Secret>, ShamirError> {
    if secret.is_empty() {
        return Err(ShamirError::Empty);
    }
    if threshold < 2 || shares < threshold {
        return Err(ShamirError::Threshold);
    }
    let mut parts: Vec<Vec<u8>> = (0..shares).map(|_| Vec::with_capacity(secret.len() + 1)).collect();
    let xs = distinct_points(shares, entropy);
    let mut coefficients = zeroize::Zeroizing::new(vec![0; usize::from(threshold)]);
    for byte in secret {
        entropy.fill(&mut coefficients[1..]);
        coefficients[0] = *byte;
        for (part, x) in parts.iter_mut().zip(&xs) {
            part.push(field::evaluate(&coefficients, *x));
        }
    }
    for (part, x) in parts.iter_mut().zip(&xs) {
        part.push(*x);
    }
    Ok(parts.into_iter().map(Secret::new).collect())
}

/// Combines the shares of a secret. Too few or wrong shares give a wrong secret and no error, so the caller has to
/// check the result.
///
/// # Errors
/// If the parts cannot be shares of one secret.
pub fn combine(parts: &[Secret]) -> Result<Secret, ShamirError> {
    let parts: Vec<&[u8]> = parts.iter().map(Secret::danger_expose).collect();
    let length = match parts.as_slice() {
        [] | [_] => return Err(ShamirError::TooFew),
        [first, ..] => first.len(),
    };
    if length < 2 {
        return Err(ShamirError::TooShort);
    }
    if parts.iter().any(|part| part.len() != length) {
        return Err(ShamirError::Lengths);
    }
    let xs: Vec<u8> = parts.iter().map(|part| part[length - 1]).collect();
    if xs.contains(&0) {
        return Err(ShamirError::Zero);
    }
    if (1..xs.len()).any(|n| xs[..n].contains(&xs[n])) {
        return Err(ShamirError::Duplicate);
    }
    Ok(Secret::new(interpolate(&parts, &field::interpolation(&xs)(0))))
}

/// Returns the share for each possible x, from parts that [`combine`] has accepted. Nobody has stored which x were issued.
pub fn all_shares(parts: &[Secret]) -> Vec<Secret> {
    let parts: Vec<&[u8]> = parts.iter().map(Secret::danger_expose).collect();
    let xs: Vec<u8> = parts.iter().filter_map(|part| part.last().copied()).collect();
    let weights_at = field::interpolation(&xs);
    let share_at = |x: u8| match xs.iter().position(|known| *known == x) {
        Some(at) => parts[at].to_vec(),
        None => {
            let mut share = interpolate(&parts, &weights_at(x));
            share.push(x);
            share
        }
    };
    (1..=u8::MAX).map(|x| Secret::new(share_at(x))).collect()
}

/// Lagrange interpolation: the weights are the same for all bytes. The result has room for x, so that no copy of it stays
/// in freed memory.
fn interpolate(parts: &[&[u8]], weights: &[u8]) -> Vec<u8> {
    let length = parts[0].len();
    let mut values = Vec::with_capacity(length);
    for at in 0..length - 1 {
        values.push(parts.iter().zip(weights).fold(0, |sum, (part, weight)| sum ^ field::multiply(part[at], *weight)));
    }
    values
}

/// Returns `count` different numbers of 1..=255, in random order.
fn distinct_points(count: u8, entropy: &Entropy) -> Vec<u8> {
    let mut points: Vec<u8> = (1..=255).collect();
    for n in 0..usize::from(count) {
        let other = n + entropy.random_below((points.len() - n) as u64) as usize;
        points.swap(n, other);
    }
    points.truncate(usize::from(count));
    points
}

/// The reason why splitting or combining failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ShamirError {
    #[error("cannot split an empty secret")]
    Empty,
    /// The threshold must be at least two and at most the number of shares.
    #[error("threshold must be at least two and at most the number of shares")]
    Threshold,
    #[error("less than two parts cannot be used to reconstruct the secret")]
    TooFew,
    #[error("parts must be at least two bytes")]
    TooShort,
    #[error("all parts must be the same length")]
    Lengths,
    #[error("duplicate part detected")]
    Duplicate,
    /// The number x of a share is 0, which a split never returns.
    #[error("invalid part detected")]
    Zero,
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn secret(hex: &str) -> Secret {
        Secret::new(hex::decode(hex).unwrap())
    }

    /// Three of five shares that Vault created, for a cluster in memory that no longer exists.
    #[test]
    fn combines_shares_of_vault() {
        let shares = [
            "046434a63aa9e84dcd3581a16d944cef6852ccd297a51e5c91eddce3250cd1f7bc",
            "cb10c63c49b3ead1acfddccac3968050eb2adcd5f775d3565f83415e29a4a0ced2",
            "cdc46377ca5d6b7e68b6577fd61d701622277d4fc6983b1147a13d9e0cb3a86134",
            "8bbd39a38a8b978a2b1cad41e5c267dc553d4495814b3c85f983d26ca1bb37f4a2",
            "ed0690e7f3c68c2aca251369ed11336a6d9d2945b8e808024e87b1caed9d9d3ca9",
        ]
        .map(secret);
        let pick = |at: &[usize]| {
            combine(&at.iter().map(|n| shares[*n].clone()).collect::<Vec<_>>()).unwrap().danger_expose().to_vec()
        };
        let key = pick(&[0, 1, 2]);
        assert_eq!(key.len(), 32);
        for others in [[2, 1, 0], [0, 3, 4], [1, 2, 4], [2, 3, 4]] {
            assert_eq!(pick(&others), key);
        }
        assert_eq!(pick(&[0, 1, 2, 3, 4]), key);
        assert_ne!(pick(&[0, 1]), key);
    }

    #[test]
    fn refuses_what_cannot_be_shares() {
        let share = |hex| secret(hex);
        assert_eq!(combine(&[share("aa01")]).unwrap_err(), ShamirError::TooFew);
        assert_eq!(combine(&[share("01"), share("02")]).unwrap_err(), ShamirError::TooShort);
        assert_eq!(combine(&[share("aa01"), share("aabb02")]).unwrap_err(), ShamirError::Lengths);
        assert_eq!(combine(&[share("aa01"), share("bb01")]).unwrap_err(), ShamirError::Duplicate);
        assert_eq!(combine(&[share("aa00"), share("bb01")]).unwrap_err(), ShamirError::Zero);
        let entropy = Entropy::seeded_u64(1);
        assert_eq!(split(b"", 3, 2, &entropy).unwrap_err(), ShamirError::Empty);
        assert_eq!(split(b"x", 3, 1, &entropy).unwrap_err(), ShamirError::Threshold);
        assert_eq!(split(b"x", 3, 4, &entropy).unwrap_err(), ShamirError::Threshold);
    }

    /// With one share less than the threshold, every secret is equally likely.
    #[test]
    fn too_few_shares_reveal_nothing() {
        let entropy = Entropy::seeded_u64(3);
        let mut seen = std::collections::BTreeSet::new();
        for _ in 0..20_000 {
            let shares = split(&[0x42], 2, 2, &entropy).unwrap();
            seen.insert(shares[0].danger_expose()[0]);
        }
        assert_eq!(seen.len(), 256);
    }

    proptest! {
        #[test]
        fn any_threshold_of_shares_gives_the_secret_back(
            secret in prop::collection::vec(any::<u8>(), 1..40),
            (shares, threshold) in (2u8..=20).prop_flat_map(|shares| (Just(shares), 2..=shares)),
            seed: u64,
        ) {
            let entropy = Entropy::seeded_u64(seed);
            let mut parts = split(&secret, shares, threshold, &entropy).unwrap();
            prop_assert_eq!(parts.len(), usize::from(shares));
            for n in 0..parts.len() {
                let other = n + entropy.random_below((parts.len() - n) as u64) as usize;
                parts.swap(n, other);
            }
            let enough = combine(&parts[..usize::from(threshold)]).unwrap();
            prop_assert_eq!(enough.danger_expose(), secret.as_slice());
            let all = combine(&parts).unwrap();
            prop_assert_eq!(all.danger_expose(), secret.as_slice());
        }

        #[test]
        fn garbage_never_panics(parts in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..5), 0..5)) {
            let _ = combine(&parts.into_iter().map(Secret::new).collect::<Vec<_>>());
        }
    }

    #[test]
    fn the_largest_split() {
        let parts = split(&[7; 32], 255, 255, &Entropy::seeded_u64(9)).unwrap();
        assert_eq!(combine(&parts).unwrap().danger_expose(), [7; 32]);
    }
}
