//! Unquoted scalars, as Compose reads and prints them.
//!
//! Its parser has the numbers of YAML 1.1 without base 60, the booleans of YAML 1.2, and timestamps. It converts each
//! to a value of Go, and a container gets that value as Go prints it: `010` is `8`, and `1.10` is `1.1`.

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Plain {
    Null,
    Integer(i128),
    Text(String),
}

pub(super) fn read(text: &str) -> Plain {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => Plain::Null,
        "true" | "True" | "TRUE" | "false" | "False" | "FALSE" => Plain::Text(text.to_ascii_lowercase()),
        _ if text.starts_with(|c: char| c.is_ascii_digit() || "+-.".contains(c)) => {
            let number = text.replace('_', "");
            let other = || timestamp(text).or_else(|| float(&number)).unwrap_or_else(|| text.to_owned());
            integer(&number).map_or_else(|| Plain::Text(other()), Plain::Integer)
        }
        _ => Plain::Text(text.to_owned()),
    }
}

fn integer(text: &str) -> Option<i128> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text).to_ascii_lowercase();
    let prefixed = |(prefix, radix)| Some((unsigned.strip_prefix(prefix)?, radix));
    let prefixes = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8)];
    let (digits, radix) =
        prefixes.into_iter().find_map(prefixed).filter(|_| unsigned != "0").unwrap_or((&unsigned, 10));
    let amount = i128::from(u64::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'))?);
    match text.starts_with('-') {
        // A negative zero is a float.
        true => (1..=1 << 63).contains(&amount).then_some(-amount),
        false => Some(amount),
    }
}

/// Returns a float with the fewest digits, and with an exponent from a million on and below 0.0001.
fn float(text: &str) -> Option<String> {
    let number = text.parse::<f64>().ok().filter(|number| number.is_finite())?;
    let scientific = format!("{number:e}");
    let (digits, exponent) = scientific.split_once('e')?;
    Some(match exponent.parse::<i32>().ok()? {
        -4..6 => number.to_string(),
        exponent => format!("{digits}e{exponent:+03}"),
    })
}

/// Reads `2024-01-02`, `2024-01-02 10:00:00` and `2024-01-02T10:00:00+02:00`.
fn timestamp(text: &str) -> Option<String> {
    let (date, time, zone) = match (text.split_once(['T', 't']), text.split_once(' ')) {
        (Some((date, rest)), _) => {
            rest.split_at_checked(rest.find(['Z', '+', '-'])?).map(|it| (date, it.0, it.1))?
        }
        (None, Some((date, time))) => (date, time, "Z"),
        (None, None) => (text, "0:0:0", "Z"),
    };
    let [year, month, day] = numbers(date, '-').filter(|_| date.find('-') == Some(4) && date.len() <= 10)?;
    let is_leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
    let days = [31, 28 + u32::from(is_leap), 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
    let (time, fraction) = time.split_at(time.find('.').unwrap_or(time.len()));
    let [hour, minute, second] = numbers(time, ':')?;
    let is_valid = (1..=*days.get((month as usize).checked_sub(1)?)?).contains(&day)
        && hour < 24
        && minute.max(second) < 60
        && fraction.bytes().skip(1).all(|byte| byte.is_ascii_digit());
    let zone = match zone {
        "Z" | "+00:00" | "-00:00" => "+0000 UTC".to_owned(),
        _ if zone.len() == 6 && numbers::<2>(&zone[1..], ':').is_some() => {
            format!("{zone} {zone}").replace(':', "")
        }
        _ => return None,
    };
    let fraction = fraction.trim_end_matches('0').trim_end_matches('.');
    is_valid
        .then(|| format!("{year:04}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02}{fraction} {zone}"))
}

fn numbers<const N: usize>(text: &str, separator: char) -> Option<[u32; N]> {
    let number = |text: &str| text.parse().ok().filter(|_| !text.starts_with('+'));
    text.split(separator).map(number).collect::<Option<Vec<u32>>>()?.try_into().ok()
}
