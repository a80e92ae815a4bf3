# shellcheck shell=bash
# shellcheck disable=SC2154  # the variables are those of scripts/package
# Sourced by scripts/package: the files that the package and the archive both have, in $tree/usr.

gather_contents() {
    local name share=$tree/usr/share doc=$tree/usr/share/doc/muster
    mkdir -p "$tree"/usr/{bin,lib/systemd/system} "$doc"/{examples,sbom} \
        "$share"/{man/man1,bash-completion/completions,zsh/vendor-completions,fish/vendor_completions.d}

    for name in "${included[@]}"; do gather_daemon "$name"; done
    gather_documents
    chmod -R u=rwX,go=rX "$tree"
}

# as_comments EXAMPLE: with its settings commented out, since its addresses are only examples.
as_comments() { sed 's/^[^#]/#&/' "deploy/etc/$1"; }

gather_daemon() {
    local name=$1
    "$strip" -o "$tree/usr/bin/$name" "$bin/$name"
    sbom "$name" "$doc/sbom/$name.json"
    mkdir -p "$share/muster/$name"
    as_comments "$name.toml" >"$share/muster/$name/$name.toml"
    "${run[@]}" "$bin/$name" man | gzip -9n >"$share/man/man1/$name.1.gz"
    "${run[@]}" "$bin/$name" completions bash >"$share/bash-completion/completions/$name"
    "${run[@]}" "$bin/$name" completions zsh >"$share/zsh/vendor-completions/_$name"
    "${run[@]}" "$bin/$name" completions fish >"$share/fish/vendor_completions.d/$name.fish"
    cp deploy/systemd/"$name"*.service "$tree/usr/lib/systemd/system/"

    case $name in
    # Each group has a file with its own name.
    standby-runner) mv "$share"/muster/standby-runner/{standby-runner,example}.toml ;;
    keyrouter) as_comments services.toml >"$share/muster/keyrouter/services.toml" ;;
    esac
}

gather_documents() {
    # The same layout as in the tree, so that the links between them work.
    cp -r docs README.md CONTRIBUTING.md "$doc/"
    # Each by its name: deploy may have secrets, too.
    cp -r deploy/{Dockerfile,*.toml,*.tmpl,*.yml,consul,consul-template,etc,etcd,examples,grafana,haproxy,kubernetes} \
        deploy/{prometheus,redis,standby} bins/cluster-node/examples/app.* "$doc/examples/"
    mkdir "$doc/examples/notes"
    cp deploy/notes/{.dockerignore,.env,*Dockerfile,*.py,*.sh,*.tmpl,*.yaml} "$doc/examples/notes/"
    # Rewrites links to files that the package installs elsewhere or not at all.
    find "$doc" -name '*.md' -exec sed -i -e 's/CHANGELOG\.md)/changelog.gz)/' -e 's|bins/cluster-node/examples/|examples/|' \
        -e 's|\[\([^]]*\)\]([./]*crates/[^)]*)|\1|g' {} +
    ln -s examples "$doc/deploy"
    cp LICENSE "$doc/copyright"
    ln -s copyright "$doc/LICENSE"
    gzip -9n <CHANGELOG.md >"$doc/changelog.gz"
}
