//! "Did you mean" suggestions for misspelt words.

/// Returns the known word that is most similar to the written one, or `None` if none is similar enough.
pub fn nearest<'a>(written: &str, known: &[&'a str]) -> Option<&'a str> {
    let written = squeezed(written);
    let distance = |word: &str| strsim::damerau_levenshtein(&written, &squeezed(word));
    let (best, word) = known.iter().map(|word| (distance(word), *word)).min()?;
    // At most a third of the characters may differ.
    let allowed = written.chars().count().max(squeezed(word).chars().count()) / 3;
    (best <= allowed.min(3)).then_some(word)
}

/// Removes `-`, `_` and spaces and converts to lower case, so that `stop_grace` equals `stopGrace`.
fn squeezed(word: &str) -> String {
    // All known words are shorter. The limit keeps the comparison fast.
    word.chars().take(40).filter(|c| !matches!(c, '-' | '_' | ' ')).flat_map(char::to_lowercase).collect()
}

#[cfg(test)]
mod tests {
    use super::nearest;

    #[test]
    fn suggests_only_similar_words() {
        let known = ["replicas", "image", "stopGrace", "env"];
        assert_eq!(nearest("replica", &known), Some("replicas"));
        assert_eq!(nearest("repilcas", &known), Some("replicas"));
        assert_eq!(nearest("Image", &known), Some("image"));
        assert_eq!(nearest("stop_grace", &known), Some("stopGrace"));
        assert_eq!(nearest("evn", &known), Some("env"));
        assert_eq!(nearest("volumes", &known), None);
        assert_eq!(nearest("", &known), None);
    }
}
