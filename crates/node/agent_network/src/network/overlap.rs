//! Whether one of the cluster's ranges conflicts with the node's addresses and routing. It does no I/O.

use std::net::Ipv4Addr;

use api::network::overlaps;
use ipnet::Ipv4Net;

use super::rtnetlink::{Action, MAIN_TABLE, Route, Rule, TableRoute};

/// What the node has, apart from the Pod network.
#[derive(Debug, Default)]
pub struct Uses {
    /// Its own addresses and those that it must reach, each with a description.
    pub addresses: Vec<(Ipv4Addr, String)>,
    pub routes: Vec<TableRoute>,
    /// In the order of their priorities.
    pub rules: Vec<Rule>,
}

/// Describes something that the node would lose to the range.
pub fn conflict(range: Ipv4Net, uses: &Uses) -> Option<String> {
    // A wider route through a gateway, such as a site's 10.0.0.0/8, says as little as the default route does.
    let is_summary = |route: &Route| {
        let length = route.destination.prefix_len();
        length < range.prefix_len() && (length < 8 || route.gateway.is_some() || route.link.is_none())
    };
    let route = uses.routes.iter().filter(|entry| !entry.is_throw).find_map(|TableRoute { table, route, .. }| {
        if !overlaps(route.destination, range) || is_summary(route) {
            return route
                .gateway
                .filter(|gateway| range.contains(gateway))
                .map(|gateway| format!("the gateway {gateway}"));
        }
        let table = if *table == MAIN_TABLE { String::new() } else { format!(" in table {table}") };
        Some(format!("the route to {}{table}", route.destination))
    });
    let address = uses.addresses.iter().find(|(address, _)| range.contains(address));
    // After a rule that keeps traffic to the range in the main table, one for its sources routes the Pods' egress.
    let sources = rules_before_main(range, uses).map(|rule| (rule, rule.source));
    let mut selectors = uses.rules.iter().map(|rule| (rule, rule.destination)).chain(sources);
    let rule = selectors.find(|(rule, selected)| {
        range.contains(selected)
            && !rule.is_inverted
            && ![Action::Lookup(MAIN_TABLE), Action::Goto].contains(&rule.action)
    });
    route
        .or_else(|| address.map(|(_, description)| description.clone()))
        .or_else(|| rule.map(|(rule, selected)| format!("the routing rule {} for {selected}", rule.priority)))
}

/// The priority of a rule, such as a VPN's, that keeps all traffic to the range from the agent's routes in the main table.
pub fn diversion(range: Ipv4Net, uses: &Uses) -> Option<u32> {
    let diverts = |rule: &&Rule| match rule.action {
        Action::Lookup(table) => {
            let routes =
                uses.routes.iter().filter(|entry| entry.table == table && entry.route.destination.contains(&range));
            let best = routes.max_by_key(|entry| entry.route.destination.prefix_len());
            best.is_some_and(|best| {
                !best.is_throw && Some(best.route.destination.prefix_len()) > rule.suppressed_length
            })
        }
        action => action == Action::Reject,
    };
    rules_before_main(range, uses).filter(|rule| applies(rule, range)).find(diverts).map(|rule| rule.priority)
}

/// A `goto` is not followed, and is assumed to lead to the main table.
fn rules_before_main(range: Ipv4Net, uses: &Uses) -> impl Iterator<Item = &Rule> {
    let ends =
        move |rule: &Rule| [Action::Lookup(MAIN_TABLE), Action::Goto].contains(&rule.action) && applies(rule, range);
    uses.rules.iter().take_while(move |rule| !ends(rule))
}

/// Whether the rule matches ordinary packets within the range.
fn applies(rule: &Rule, range: Ipv4Net) -> bool {
    (rule.source.contains(&range) && rule.destination.contains(&range) && !rule.has_other_selectors) != rule.is_inverted
}

#[cfg(test)]
mod tests {
    use super::*;

    const RANGE: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(10, 48, 0, 0), 12);
    const VIA: Option<Ipv4Addr> = Some(Ipv4Addr::new(192, 0, 2, 1));

    fn route(table: u32, destination: &str, gateway: Option<Ipv4Addr>) -> TableRoute {
        let route = Route { destination: destination.parse().unwrap(), link: Some(2), gateway, source: None };
        TableRoute { table, route, is_throw: false }
    }

    fn lookup(table: u32) -> Rule {
        Rule { priority: 100, action: Action::Lookup(table), ..Rule::default() }
    }

    #[test]
    fn only_summary_routes_may_overlap() {
        for table in [MAIN_TABLE, 52] {
            let collides = |destination: &str, gateway: Option<Ipv4Addr>| {
                conflict(RANGE, &Uses { routes: vec![route(table, destination, gateway)], ..Uses::default() }).is_some()
            };
            assert!(!collides("0.0.0.0/0", VIA) && !collides("0.0.0.0/1", None) && !collides("10.0.0.0/8", VIA));
            assert!(collides("10.0.0.0/8", None) && collides("10.48.0.0/12", VIA) && collides("10.63.1.1/32", VIA));
            assert!(!collides("10.64.0.0/16", None) && collides("0.0.0.0/0", Some(Ipv4Addr::new(10, 50, 0, 1))));
        }
    }

    #[test]
    fn a_rule_for_the_range_conflicts_unless_it_serves_the_pod_network() {
        let found = |rules: &[Rule]| conflict(RANGE, &Uses { rules: rules.into(), ..Uses::default() });
        let part = Rule { destination: "10.50.0.0/16".parse().unwrap(), ..lookup(7) };
        assert_eq!(found(&[lookup(MAIN_TABLE), part]).unwrap(), "the routing rule 100 for 10.50.0.0/16");
        let egress = Rule { source: RANGE, ..lookup(7) };
        assert!(found(&[egress]).is_some());
        assert_eq!(found(&[Rule { destination: RANGE, ..lookup(MAIN_TABLE) }, egress]), None);
    }

    #[test]
    fn a_default_route_diverts_only_if_its_table_comes_first_for_all_packets() {
        let throw = TableRoute { is_throw: true, ..route(8, "10.0.0.0/8", None) };
        let routes = [route(7, "0.0.0.0/0", None), route(8, "0.0.0.0/0", None), throw];
        let diverts = |rules: &[Rule]| {
            diversion(RANGE, &Uses { rules: rules.into(), routes: routes.into(), ..Uses::default() }).is_some()
        };
        let marked = Rule { has_other_selectors: true, ..lookup(7) };
        let unmarked = Rule { is_inverted: true, ..marked };
        assert!(
            diverts(&[lookup(7)]) && diverts(&[unmarked]) && diverts(&[Rule { action: Action::Reject, ..lookup(0) }])
        );
        let second_uplink = Rule { source: "192.0.2.0/24".parse().unwrap(), ..lookup(7) };
        assert!(!diverts(&[
            marked,
            second_uplink,
            lookup(8),
            lookup(9),
            Rule { suppressed_length: Some(0), ..lookup(7) }
        ]));
        // The rules of wg-quick.
        assert!(!diverts(&[Rule { suppressed_length: Some(0), ..lookup(MAIN_TABLE) }, unmarked]));
    }
}
