//! The complete table of permissions as a golden file, so that reviewers see which roles gain or lose a permission.

use model::{AccessRole, Name, RoleBinding, Scope};
use trust::permissions::{DASHBOARD_NAMESPACE, Permission, RequestScope, authorize};

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

/// Formats the table. The requests are for the namespace `shop` and for the whole cluster.
fn table() -> String {
    let shop = name("shop");
    let scopes = [
        ("", Scope::Everywhere),
        ("@shop", Scope::Namespaces([shop.clone(), name("web")].into())),
        ("@other", Scope::Namespaces([name("other")].into())),
    ];
    let places = [("shop", RequestScope::Namespace(&shop)), ("all", RequestScope::Everywhere)];
    let mut lines = vec![format!("{:34}{:6}allowed to", "permission", "scope")];
    for right in Permission::ALL {
        for (shown, place) in places {
            let mut allowed = Vec::new();
            for role in AccessRole::ALL {
                for (suffix, scope) in &scopes {
                    let binding = RoleBinding { role, scope: scope.clone() };
                    if authorize(&binding, right, place).is_ok() {
                        allowed.push(format!("{role}{suffix}"));
                    }
                }
            }
            lines.push(format!("{:34}{shown:6}{}", right.to_string(), allowed.join(" ")));
        }
    }
    lines.join("\n") + "\n"
}

/// `UPDATE_EXPECT=1` rewrites the file. Review the difference before you commit it.
#[test]
fn table_equals_golden_file() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/permissions.txt");
    expect_test::expect_file![path].assert_eq(&table());
}

#[test]
fn denial_names_the_missing_permission_and_how_to_get_it() {
    let deployer = RoleBinding {
        role: AccessRole::Deployer,
        scope: Scope::Namespaces([name("web"), name("api")].into()),
    };
    let refused = |right, place| authorize(&deployer, right, place).unwrap_err().to_string();
    let shop = name("shop");
    assert_eq!(
        refused(Permission::WriteServices, RequestScope::Namespace(&shop)),
        "you may not change services in namespace shop: your token is deployer in namespaces api, web, and this needs at \
         least ci in namespace shop; someone with a token for admin everywhere can make you one"
    );
    assert_eq!(
        refused(Permission::ManageNodes, RequestScope::Namespace(&name("web"))),
        "you may not manage nodes: your token is deployer in namespaces api, web, and this needs at least admin \
         everywhere; someone with a token for admin everywhere can make you one"
    );
}

#[test]
fn only_admins_of_the_cluster_do_more_than_read_in_the_namespace_of_the_dashboard() {
    let dashboard = name(DASHBOARD_NAMESPACE);
    let place = RequestScope::Namespace(&dashboard);
    for role in AccessRole::ALL {
        for scope in [Scope::Everywhere, Scope::Namespaces([dashboard.clone()].into())] {
            let is_cluster_admin = role == AccessRole::Admin && scope == Scope::Everywhere;
            let held = RoleBinding { role, scope };
            for right in Permission::ALL {
                let expected = match right {
                    Permission::Read | Permission::ReadCluster => true,
                    Permission::ReadAudit => role == AccessRole::Admin,
                    Permission::ManageImages => authorize(&held, right, RequestScope::Everywhere).is_ok(),
                    _ => is_cluster_admin,
                };
                assert_eq!(authorize(&held, right, place).is_ok(), expected, "{held}: {right}");
            }
        }
    }
}
