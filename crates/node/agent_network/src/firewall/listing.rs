//! Reads another firewall's listing, to tell whether one of its chains drops all that no rule has accepted. It does no I/O.

use std::collections::BTreeMap;

/// The rules of one table, by chain.
#[derive(Default)]
pub(super) struct Listing<'a>(BTreeMap<&'a str, Vec<Rule<'a>>>);

struct Rule<'a> {
    text: &'a str,
    /// A verdict, or the chain that it jumps to.
    target: &'a str,
    matches_all: bool,
}

/// What a packet that no conditional rule matches meets in a chain.
#[derive(Default)]
pub(super) struct Traversal<'a> {
    /// The rules that can take effect, including those of the chains that they jump to.
    pub rules: Vec<&'a str>,
    /// Whether a rule drops or accepts it. `None`: the chain's policy decides.
    pub drops: Option<bool>,
}

impl<'a> Listing<'a> {
    /// The output of `nft --stateless list table`.
    pub fn of_nft(listing: &'a str) -> Listing<'a> {
        let (mut chains, mut current) = (Listing::default(), "");
        for text in listing.lines().map(str::trim) {
            let words = unquoted_words(text);
            if let ["chain" | "set" | "map", name, "{"] = words[..] {
                current = if words[0] == "chain" { name } else { "" };
                continue;
            }
            let verdict =
                words.iter().position(|word| ["accept", "drop", "reject", "return", "jump", "goto"].contains(word));
            let (before, rest) = words.split_at(verdict.unwrap_or(words.len()));
            let target = match rest {
                ["jump" | "goto", target, ..] | [target, ..] => target.trim_end_matches(','),
                [] => "",
            };
            // What follows `log` is its options.
            let matches_all =
                before.iter().take_while(|word| **word != "log").all(|word| ["counter", "name"].contains(word));
            let rules = chains.0.entry(current).or_default();
            rules.push(Rule { text, target, matches_all });
            // A verdict map can name several chains.
            let jumps = rest.windows(2).skip(1).filter(|pair| ["jump", "goto"].contains(&pair[0]));
            rules.extend(jumps.map(|pair| Rule { text, target: pair[1].trim_end_matches(','), matches_all: false }));
        }
        chains
    }

    /// The output of `iptables -S`.
    pub fn of_iptables(listing: &'a str) -> Listing<'a> {
        let mut chains = Listing::default();
        for text in listing.lines() {
            let words = unquoted_words(text);
            let ["-A", chain, words @ ..] = &words[..] else { continue };
            let Some(jump) = words.windows(2).position(|pair| ["-j", "-g"].contains(&pair[0])) else { continue };
            let matches_all = matches!(words[..jump], [] | ["-m", "comment", _] | ["-m", "comment", _, _]);
            chains.0.entry(chain).or_default().push(Rule { text, target: words[jump + 1], matches_all });
        }
        chains
    }

    pub fn traverse(&self, chain: &str) -> Traversal<'a> {
        let mut rules = Vec::new();
        let drops = self.walk(chain, &mut rules, &mut BTreeMap::new());
        Traversal { rules, drops }
    }

    /// `seen` has the result for each chain that was entered, so that each is read once.
    fn walk(&self, chain: &str, rules: &mut Vec<&'a str>, seen: &mut BTreeMap<&'a str, Option<bool>>) -> Option<bool> {
        let (&chain, own) = self.0.get_key_value(chain).filter(|_| !chain.is_empty())?;
        if let Some(drops) = seen.get(chain) {
            return *drops;
        }
        seen.insert(chain, None);
        let mut may_return = false;
        for rule in own {
            rules.push(rule.text);
            // Chains such as ufw-not-local return the packets that they allow, and drop the rest.
            may_return |= rule.target.eq_ignore_ascii_case("return");
            let drops = match rule.target {
                "drop" | "reject" | "DROP" | "REJECT" => Some(true),
                "accept" | "ACCEPT" => Some(false),
                other => self.walk(other, rules, seen),
            };
            if rule.matches_all && drops.is_some() && !may_return {
                seen.insert(chain, drops);
                return drops;
            }
        }
        None
    }
}

fn unquoted_words(line: &str) -> Vec<&str> {
    line.split('"').step_by(2).flat_map(str::split_whitespace).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(rules: &str) -> String {
        format!(
            "table inet t {{\nchain input {{\ntype filter hook input priority 0; policy accept;\n{rules}\n}}\n\
             chain deny {{\nlog\ndrop\n}}\nchain pods {{\niifname \"rmpod*\" accept\n}}\n}}"
        )
    }

    #[test]
    fn only_an_unconditional_nftables_rule_decides() {
        let drops = |rules: &str| Listing::of_nft(&table(rules)).traverse("input").drops;
        for rules in [
            "tcp dport 22 accept\nreject",
            "counter drop comment \"the rest\"",
            "log prefix \"no accept \" level info counter reject with icmpx admin-prohibited",
            "tcp dport 23 jump deny\ngoto deny",
        ] {
            assert_eq!(drops(rules), Some(true), "{rules}");
        }
        for rules in ["", "ct state invalid drop", "iifname \"eth0\" jump deny", "log prefix \" drop \"", "jump input"]
        {
            assert_eq!(drops(rules), None, "{rules}");
        }
        assert_eq!(drops("accept\ndrop"), Some(false));
    }

    #[test]
    fn rules_after_the_verdict_or_in_unused_chains_have_no_effect() {
        let reaches = |rules: &str| Listing::of_nft(&table(rules)).traverse("input").rules.concat().contains("rmpod");
        assert!(reaches("jump pods\ndrop") && reaches("meta mark vmap { 1 : jump deny, 2 : jump pods }\ndrop"));
        assert!(!reaches("drop\njump pods") && !reaches("drop"));
    }

    #[test]
    fn iptables_chains_are_followed_unless_they_may_return() {
        let drops = |rules: &str| Listing::of_iptables(rules).traverse("INPUT").drops;
        assert_eq!(drops("-A INPUT -m comment --comment \"999 drop all\" -j DROP"), Some(true));
        assert_eq!(drops("-A INPUT -j last\n-A last -j REJECT --reject-with icmp-port-unreachable"), Some(true));
        assert_eq!(drops("-A INPUT -j local\n-A local -m addrtype --dst-type LOCAL -j RETURN\n-A local -j DROP"), None);
        assert_eq!(drops("-P INPUT DROP\n-A INPUT -i eth0 -j DROP\n-A INPUT -j LOG"), None);
    }
}
