//! The scripts of docs/backends/bucket.md and of the section on buckets in docs/fences.md, on each cloud and in a folder.

use std::{env, fs, os::unix::fs::PermissionsExt};

use cerrojo_testbed::{BucketServer, Cloud, need};

use crate::{
    page::Page,
    site::{Site, comes_true, finish},
};

/// The marks of the S3 policies for a client, an operator and a fenced object.
const POLICIES: [&str; 3] = [
    r#"PutObject"], "Resource": "arn:aws:s3:::jobs"#,
    r#"DeleteObject"], "Resource""#,
    "count.probe",
];

pub(crate) fn page() -> Page {
    Page::new(
        "docs/backends/bucket.md",
        &[&Cloud::ALL.map(Cloud::program)[..], &["strace"]].concat(),
    )
    .test(["store init"], a_job_runs_once_in_each_kind_of_bucket)
    .test(POLICIES, the_policies_are_json)
    .test([], ls_lists_what_is_held)
    .test([], a_write_in_a_folder_counts_only_after_its_sync)
    .test([], a_dead_holder_does_not_block_a_job_that_never_waits)
    .test([], a_role_of_a_profile_is_assumed_by_the_aws_program)
}

/// `cargo xtask long guides-buckets` adds the further servers for S3.
fn clouds() -> impl Iterator<Item = Cloud> {
    let is_long = env::var_os("CERROJO_TEST_LONG").is_some();
    let runs = move |cloud: &Cloud| is_long && !need(cloud.program()).is_ignored();
    Cloud::ALL.into_iter().chain(Cloud::LONG.into_iter().filter(runs))
}

/// A site whose scripts, after the returned lines, find this cloud as the pages say. No client asks a metadata service.
fn on(cloud: Cloud) -> (Site, BucketServer, String) {
    let (mut site, server) = (Site::new(), BucketServer::start(cloud).unwrap());
    let url = server.url("");
    let (_, endpoint) = url.split_once("endpoint=").unwrap();
    for bucket in ["jobs", "data"] {
        site.replace(&format!("s3://{bucket}/"), &format!("{}://jobs/", cloud.scheme()));
    }
    let endpoints = [("AWS_ENDPOINT_URL", endpoint), ("AZURE_STORAGE_SERVICE_ENDPOINT", endpoint)];
    let mut exports: String = Cloud::variables()
        .iter()
        .chain(&endpoints)
        .map(|(name, value)| format!("export {name}={value}\n"))
        .collect();
    exports += &format!("export STORAGE_EMULATOR_HOST={endpoint}\n");
    (site, server, exports)
}

fn a_job_runs_once_in_each_kind_of_bucket([script]: [&str; 1]) {
    let check = |site: &Site, script: &str| {
        let (start, _) = script.split_once("cerrojo store init").unwrap();
        let refusal = site.assert_excludes(
            script,
            &format!("{start}cerrojo run nightly-report -n -- ./report.sh"),
            75,
        );
        assert!(refusal.contains("token"), "{refusal}");
        assert_eq!(site.run(&format!("{start}cerrojo ls"), 0), "");
    };
    for cloud in clouds() {
        let (site, _server, exports) = on(cloud);
        let early =
            site.run(&format!("{exports}cerrojo --store s3://jobs/locks run x -- true"), 69);
        assert!(early.contains("cerrojo store init"), "{early}");
        check(&site, &(exports + script));
    }
    check(&Site::new(), &script.replace("=s3://jobs/locks", "=file://$PWD/locks"));
}

/// The test program `bucket` of `cerrojo-tests` tries these policies on MinIO.
fn the_policies_are_json(policies: [&str; 3]) {
    for policy in policies {
        serde_json::from_str::<serde_json::Value>(policy).unwrap();
    }
}

fn ls_lists_what_is_held([]: [&str; 0]) {
    for cloud in clouds().filter(|cloud| cloud.scheme() == "s3") {
        let (site, _server, exports) = on(cloud);
        let start = format!("{exports}export CERROJO_STORE=s3://jobs/locks\n");
        let take = "cerrojo acquire held-name --ttl 10m; cerrojo run free-name -- true";
        site.run(&format!("{start}cerrojo store init; {take}"), 0);
        let listed = site.run(&format!("{start}cerrojo ls"), 0);
        assert!(listed.contains("held-name") && !listed.contains("free-name"), "{cloud}: {listed}");
    }
}

/// The new version can be read before that sync, which here fails at once or after two seconds.
// Proves: unknown-outcome
fn a_write_in_a_folder_counts_only_after_its_sync([]: [&str; 0]) {
    let write = format!(
        "cerrojo fence write --head file://$PWD/folder/data --token 1 --store-id {:a<32} </dev/null",
        ""
    );
    for delay in ["", ":delay_enter=2000000"] {
        let site = Site::new();
        site.run(&write, 0);
        let failing = format!("strace -fo trace -P $PWD/folder -e inject=fsync:error=EIO{delay}");
        let said = site.run(&format!("{failing} {write} --json"), 69);
        assert!(said.contains("indeterminate"), "{said}");
        let kept = fs::read_dir(site.path("folder/data.data")).unwrap().count();
        assert_eq!(kept, 2, "a power loss may bring the old head back");
        site.run(&format!("{failing} {}", write.replace("write --head", "read")), 69);
    }
}

// Proves: progress, runner
fn a_dead_holder_does_not_block_a_job_that_never_waits([]: [&str; 0]) {
    let (site, _server, exports) = on(Cloud::S3);
    let start = format!("{exports}export CERROJO_STORE=s3://jobs/locks?clock_margin_ms=0\n");
    site.run(&format!("{start}cerrojo store init; cerrojo acquire x --ttl 2s"), 0);
    assert!(comes_true(
        || site.run(&format!("{start}cerrojo run x -n -- echo ran || true"), 0) == "ran"
    ));
    // The guardian of a killed runner releases, long before the TTL.
    let mut runner =
        site.hold(&format!("{start}exec cerrojo run x --ttl 10m --grace 1s -- ./report.sh"));
    runner.kill().unwrap();
    finish(site.start(&format!("{start}cerrojo run x -- true")), 0);
}

fn a_role_of_a_profile_is_assumed_by_the_aws_program([]: [&str; 0]) {
    let (site, _server, exports) = on(Cloud::S3);
    site.write("config", "[profile ops]\nrole_arn = arn\n");
    let keys = format!(r#"{{"AccessKeyId":"testbed","SecretAccessKey":"{}"}}"#, Cloud::secret());
    site.write("aws", &format!("#!/bin/sh\necho \"$@\" > asked\necho '{keys}'\n"));
    fs::set_permissions(site.path("aws"), fs::Permissions::from_mode(0o755)).unwrap();
    site.run(
        &format!(
            "{exports}AWS_CONFIG_FILE=config cerrojo --store s3://jobs/locks?profile=ops store init"
        ),
        0,
    );
    assert_eq!(site.read("asked"), "configure export-credentials --profile ops\n");
}

// Proves: fence
pub(crate) fn an_object_is_counted_up_and_deleted([count, head]: [&str; 2]) {
    for cloud in clouds() {
        let (site, _server, exports) = on(cloud);
        let run = |script: &str, code| site.run(&format!("{exports}{script}"), code);
        let peek = "cerrojo fence read --peek s3://data/count";
        assert_eq!(run(peek, 1), "");
        run("cerrojo fence show gcs://data/count", 64);
        run(&format!("{count}\n{count}"), 0);
        run(&count.replace(" -- ", " -- env CERROJO_TOKEN=1 "), 73);
        assert_eq!(run(peek, 0), "2");
        run("cerrojo run counter --shared -- cerrojo fence delete s3://data/count", 64);
        run("cerrojo run counter -- cerrojo fence delete s3://data/count", 0);
        assert!(run("cerrojo fence show s3://data/count", 0).ends_with("it has no data"));
        run(&count.replace(" -- ", " -- env CERROJO_TOKEN=1 "), 73);
        let moved = "export CERROJO_STORE=local:$PWD/new\n";
        run(&format!("{moved}{count}"), 76);
        run(
            &format!("{moved}cerrojo run counter -- cerrojo fence adopt s3://data/count\n{count}"),
            0,
        );
        site.write("report.csv", "a,b\n");
        assert!(run(head, 0).lines().last().unwrap().starts_with("report.csv.data/"));
    }
}
