//! Chooses the cluster and the user as kubectl does: by a kubeconfig, or else by the pod's service account.

use std::{
    env, fmt, fs,
    path::{Path, PathBuf},
};

use serde_json::json;

use super::{
    document::Fields,
    kubeconfig::{Context, Kubeconfig},
    server::Server,
    user::User,
};
use crate::{
    net::{
        url::{Address, Parsed},
        variables::Variables,
    },
    runtime::files::unless_missing,
    system::HOME_VARIABLE,
};

/// Where a pod has its service account.
const ACCOUNT_FOLDER: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// Longer than the path of a kubeconfig, and shorter than a kubeconfig in base64.
const PATH_BYTES_MAX: usize = 400;

/// The options that are like kubectl's `--kubeconfig`, `--context` and `--server`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Choice {
    pub(crate) kubeconfig: Option<PathBuf>,
    pub(crate) context: Option<String>,
    pub(crate) server: Option<String>,
}

/// Which API server is asked, and as whom.
pub(crate) struct Access {
    /// The context's or the pod's namespace, or else `default`.
    pub(crate) namespace: String,
    pub(super) server: Server,
    pub(super) user: User,
}

impl Access {
    /// Reads files. It sends nothing, and runs no plugin.
    pub(crate) fn find(choice: &Choice, variables: &Variables) -> Parsed<Self> {
        Self::find_with(choice, variables, Path::new(ACCOUNT_FOLDER))
    }

    fn find_with(choice: &Choice, variables: &Variables, account: &Path) -> Parsed<Self> {
        let (kubeconfig, lack) = kubeconfig(choice, variables)?;
        // Whoever names a file or a context does not mean the pod's cluster.
        let is_named = choice.kubeconfig.is_some() || choice.context.is_some();
        if is_named && kubeconfig.files.is_empty() {
            return Err(format!("{lack}: name an existing file with the option `kubeconfig`"));
        }
        let Context { cluster, user, namespace } = kubeconfig.context(choice.context.as_deref())?;
        let pod = Pod::find(variables, account)?;
        let (cluster, user) = match (cluster, &pod, &choice.server) {
            (Some(cluster), ..) => (cluster, user),
            (None, Some(pod), _) if !is_named && pod.has_token() => pod.account()?,
            (None, _, Some(_)) => (Fields::default(), user),
            (None, ..) if is_named => return Err(lack),
            (None, Some(_), None) => {
                return Err(format!(
                    "this pod has no token of a service account in {}, and {lack}: set \
                     `automountServiceAccountToken: true` in the pod's spec",
                    account.display()
                ));
            }
            (None, None, None) => {
                return Err(format!(
                    "no Kubernetes cluster was found: {lack}, and this is no pod, which would have \
                     KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT; name a kubeconfig with \
                     KUBECONFIG or the option `kubeconfig`"
                ));
            }
        };
        let namespace = match (namespace, pod) {
            (None, Some(pod)) => pod.namespace(variables)?,
            (namespace, _) => namespace,
        };
        let server = Server::of(&cluster, choice.server.as_deref(), &user, variables)?;
        let user = User::of(&user, &server, variables)?;
        Ok(Self { namespace: namespace.unwrap_or_else(|| "default".to_owned()), server, user })
    }
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.namespace, self.server.url)
    }
}

/// The merged files, and what to say if they give no cluster.
fn kubeconfig(choice: &Choice, variables: &Variables) -> Parsed<(Kubeconfig, String)> {
    let (paths, missing) = if let Some(path) = &choice.kubeconfig {
        (vec![path.clone()], format!("the kubeconfig {} does not exist", path.display()))
    } else if let Some(list) = variables.get("KUBECONFIG")? {
        let paths = env::split_paths(&list).filter(|path| path != Path::new(""));
        let paths: Vec<_> = paths.collect();
        // CI systems make it easy to put the file's content into the variable, as JSON or base64. No message may show that.
        if list.starts_with('{') || paths.iter().any(|path| path.as_os_str().len() > PATH_BYTES_MAX)
        {
            return Err("KUBECONFIG must have the paths of files, not their content".to_owned());
        }
        (paths, format!("no file in KUBECONFIG ({list}) exists"))
    } else if let Some(home) = variables.get(HOME_VARIABLE)? {
        let path = Path::new(&home).join(".kube").join("config");
        let missing = format!("KUBECONFIG is not set, {} does not exist", path.display());
        (vec![path], missing)
    } else {
        (Vec::new(), format!("neither KUBECONFIG nor {HOME_VARIABLE} is set"))
    };
    let mut merged = Kubeconfig::default();
    paths.iter().try_for_each(|path| merged.add(path))?;
    let lack =
        if merged.files.is_empty() { missing } else { merged.lack(choice.context.as_deref()) };
    Ok((merged, lack))
}

/// The pod in which this process runs.
struct Pod<'a> {
    server: Address,
    account: &'a Path,
}

impl<'a> Pod<'a> {
    fn find(variables: &Variables, account: &'a Path) -> Parsed<Option<Self>> {
        let host = variables.get("KUBERNETES_SERVICE_HOST")?;
        let Some((host, port)) = host.zip(variables.get("KUBERNETES_SERVICE_PORT")?) else {
            return Ok(None);
        };
        let port = port.parse().map_err(|_| "KUBERNETES_SERVICE_PORT must be a port number")?;
        let host = host.trim_matches(['[', ']']).to_owned();
        Ok(Some(Self { server: Address { host, port }, account }))
    }

    /// A token that may not be read counts, so that the error says what is wrong with it.
    fn has_token(&self) -> bool {
        self.account.join("token").try_exists().unwrap_or(true)
    }

    /// The cluster and the user, as a kubeconfig would have them.
    fn account(&self) -> Parsed<(Fields, Fields)> {
        let fields = |json| Fields::of(json, "the pod's service account".to_owned(), self.account);
        let server = format!("https://{}", self.server);
        let cluster = json!({"server": server, "certificate-authority": "ca.crt"});
        Ok((fields(cluster)?, fields(json!({"tokenFile": "token"}))?))
    }

    fn namespace(&self, variables: &Variables) -> Parsed<Option<String>> {
        if let Some(namespace) = variables.get("POD_NAMESPACE")? {
            return Ok(Some(namespace));
        }
        let path = self.account.join("namespace");
        let text = unless_missing(fs::read_to_string(&path));
        let text = text.map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        Ok(text.map(|text| text.trim().to_owned()).filter(|text| !text.is_empty()))
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    const IN_POD: [(&str, &str); 2] =
        [("KUBERNETES_SERVICE_HOST", "fd00::1"), ("KUBERNETES_SERVICE_PORT", "443")];

    /// A machine's files. Its pod's service account is in `account`.
    struct Machine(TempDir);

    impl Machine {
        fn with(files: &[(&str, &str)]) -> Self {
            let machine = Self(TempDir::new().unwrap());
            for (name, text) in files {
                fs::create_dir_all(machine.path(name).parent().unwrap()).unwrap();
                fs::write(machine.path(name), text).unwrap();
            }
            machine
        }

        fn path(&self, name: &str) -> PathBuf {
            self.0.path().join(name)
        }

        fn list(&self, names: &[&str]) -> String {
            let paths = names.iter().map(|name| self.path(name));
            env::join_paths(paths).unwrap().into_string().unwrap()
        }

        fn find(&self, choice: &Choice, variables: &[(&str, &str)]) -> Parsed<Access> {
            let home = [(HOME_VARIABLE, self.0.path().to_str().unwrap())];
            let variables = Variables::of(home.iter().chain(variables).copied());
            Access::find_with(choice, &variables, &self.path("account"))
        }

        /// The namespace and the server, or the error.
        fn found(&self, choice: &Choice, variables: &[(&str, &str)]) -> String {
            self.find(choice, variables).map_or_else(|error| error, |it| format!("{it:?}"))
        }
    }

    fn config(name: &str) -> String {
        format!(
            "current-context: {name}\n\
             contexts: [{{name: {name}, context: {{cluster: {name}, namespace: {name}}}}}]\n\
             clusters: [{{name: {name}, cluster: {{server: 'https://{name}'}}}}]"
        )
    }

    async fn authorization(access: Access) -> String {
        let credential = access.user.credential().await.unwrap();
        credential.authorization.as_ref().unwrap().to_str().unwrap().to_owned()
    }

    #[test]
    fn the_option_comes_before_the_variable_the_home_folder_and_the_pod() {
        let (option, variable, home) = (config("option"), config("variable"), config("home"));
        let machine = Machine::with(&[
            ("option", &option),
            ("variable", &variable),
            (".kube/config", &home),
            ("account/token", "t"),
            ("account/namespace", "pod\n"),
        ]);
        let (list, none) = (machine.list(&["variable"]), Choice::default());
        let all = [IN_POD[0], IN_POD[1], ("KUBECONFIG", &list)];
        let choice = Choice { kubeconfig: Some(machine.path("option")), ..Choice::default() };
        assert_eq!(machine.found(&choice, &all), "option at https://option");
        assert_eq!(machine.found(&none, &all), "variable at https://variable");
        assert_eq!(machine.found(&none, &IN_POD), "home at https://home");
        // The variable hides the home folder even if its files are missing.
        fs::remove_file(machine.path("variable")).unwrap();
        assert_eq!(machine.found(&none, &all), "pod at https://[fd00::1]:443");
        let named = [&all[..], &[("POD_NAMESPACE", "named")]].concat();
        assert_eq!(machine.found(&none, &named), "named at https://[fd00::1]:443");
    }

    #[tokio::test]
    async fn the_first_file_wins_and_paths_start_at_their_own_file() {
        let first = "current-context: ''\nusers: null\nunknown: [1]\n\
            clusters: [{name: c, cluster: {server: 'https://first'}}]";
        let second = "current-context: x\n\
            contexts: [{name: x, context: {cluster: c, user: u}}]\n\
            clusters: [{name: c, cluster: {server: 'https://second', proxy-url: 'socks5://p'}}]\n\
            users: [{name: u, user: {tokenFile: token}}]";
        let machine = Machine::with(&[
            ("empty", ""),
            ("first", first),
            ("b/second", second),
            ("b/token", "beside\n"),
            ("third", &config("third")),
        ]);
        let list = machine.list(&["missing", "empty", "first", "b/second", "first", "third"]);
        let variables = [("KUBECONFIG", list.as_str())];
        let access = machine.find(&Choice::default(), &variables).unwrap();
        assert_eq!(format!("{access:?}"), "default at https://first");
        assert_eq!(authorization(access).await, "Bearer beside");
        let mut choice = Choice { context: Some("third".to_owned()), ..Choice::default() };
        assert_eq!(machine.found(&choice, &variables), "third at https://third");
        choice.server = Some("https://other".to_owned());
        assert_eq!(machine.found(&choice, &variables), "third at https://other");
    }

    #[tokio::test]
    async fn the_option_server_needs_no_kubeconfig() {
        let choice = Choice { server: Some("localhost:8001".to_owned()), ..Choice::default() };
        for variables in [&IN_POD[..], &[]] {
            let found = Machine::with(&[]).found(&choice, variables);
            assert_eq!(found, "default at http://localhost:8001");
        }
        let pod = Machine::with(&[("account/token", "own")]);
        assert_eq!(authorization(pod.find(&choice, &IN_POD).unwrap()).await, "Bearer own");
    }

    #[test]
    fn without_a_cluster_the_error_says_what_was_looked_for() {
        let (machine, none) = (Machine::with(&[]), Choice::default());
        let error = machine.found(&none, &[]);
        for word in ["KUBECONFIG", ".kube", "KUBERNETES_SERVICE_HOST"] {
            assert!(error.contains(word), "{error}");
        }
        assert!(machine.found(&none, &IN_POD).contains("automountServiceAccountToken"));
    }

    #[test]
    fn a_kubeconfig_in_place_of_its_path_is_not_shown() {
        let (json, base64) = (r#"{"token":"hush"}"#.to_owned(), "hush".repeat(500));
        for content in [json, base64, "a: b\ntoken: hush".to_owned()] {
            let error = Machine::with(&[]).found(&Choice::default(), &[("KUBECONFIG", &content)]);
            assert!(error.contains("KUBECONFIG") && !error.contains("hush"), "{error}");
        }
    }

    #[test]
    fn a_mistake_in_a_named_kubeconfig_never_leads_to_the_pods_cluster() {
        let good = config("a");
        for (text, context, wanted) in [
            (None, None, "does not exist"),
            (Some(good.clone()), Some("b"), "no context `b`"),
            (Some(good.replace("current-context: a", "")), None, "name one of `a`"),
            (Some(good.replace("cluster: a,", "cluster: b,")), None, "no cluster `b`"),
            (Some(good.replace("cluster: a,", "")), None, "has no `cluster`"),
            (Some(good.replace("namespace: a", "user: u")), None, "no user `u`"),
            (Some(good.replace("server", "sever")), None, "has no `server`"),
            (Some(format!("{good}\nusers: [name: u, name: u]")), None, "defined twice"),
            (Some("hush".to_owned()), None, "must consist of fields"),
        ] {
            let machine = Machine::with(&[("account/token", "t")]);
            text.into_iter().for_each(|text| fs::write(machine.path("mine"), text).unwrap());
            let (kubeconfig, context) = (Some(machine.path("mine")), context.map(str::to_owned));
            let error = machine.found(&Choice { kubeconfig, context, server: None }, &IN_POD);
            assert!(error.contains(wanted) && error.contains("mine"), "{error}");
        }
    }
}
