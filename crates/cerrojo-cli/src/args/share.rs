//! The options that say what a hold takes of its name.

use cerrojo::Share;

/// At most one of them may be given.
#[derive(Debug, clap::Args)]
#[group(multiple = false)]
pub(crate) struct ShareArgs {
    /// Hold the lock alone (the default)
    #[arg(short = 'x', long = "exclusive")]
    _exclusive: bool,

    /// Hold the lock as a reader: together with other readers, and with nobody else
    #[arg(short, long)]
    shared: bool,

    /// Take K of the lock's N permits, all at once: with 1/4, four holders run at a time. All users of the name must say
    /// the same N
    #[arg(long, value_name = "K/N", value_parser = permits)]
    permits: Option<Share>,
}

impl ShareArgs {
    pub(crate) fn get(&self) -> Share {
        self.permits.unwrap_or(if self.shared { Share::Shared } else { Share::Exclusive })
    }
}

/// A bare number is refused, because it could mean K as well as N.
fn permits(text: &str) -> Result<Share, String> {
    let number = |digits: &str| digits.trim().parse::<u32>().ok();
    let numbers = text.split_once('/').and_then(|(taken, total)| number(taken).zip(number(total)));
    let Some((taken, total)) = numbers else {
        let total = number(text).filter(|total| (1..=Share::HOLDERS_MAX).contains(total));
        let total = total.unwrap_or(4);
        return Err(format!(
            "say how many permits to take and how many there are: `1/{total}` takes one of {total}"
        ));
    };
    Share::permits(taken, total).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bad_permits_say_what_to_write() {
        assert_eq!(permits("2/4").unwrap(), Share::permits(2, 4).unwrap());
        for (text, said) in [
            ("4", "`1/4`"),
            ("16", "`1/16`"),
            ("0", "`1/4`"),
            ("", "`1/4`"),
            ("shared", "`1/4`"),
            ("1/", "`1/4`"),
            ("5/4", "1 to 4 of 4 permits, not 5"),
            ("1/10001", "1 to 10000 permits"),
        ] {
            let error = permits(text).unwrap_err();
            assert!(error.contains(said), "{text}: {error}");
        }
    }
}
