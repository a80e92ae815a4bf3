"""The services that have a profile: how to start a copy, and what a client does with it."""

import base64
import hashlib
import os
import re
import shutil
import uuid
from pathlib import Path
from urllib.parse import urlencode

from trial import Client, Recall, Service, free_port, output, same, wait_for

Command = list[str | Path]

# All copies must have the same secrets.
SECRET = "the-same-secret-on-every-copy"
ADMIN = {"Authorization": "Basic " + base64.b64encode(f"admin:{SECRET}".encode()).decode()}
FORM = {"Content-Type": "application/x-www-form-urlencoded"}
XML = {"Content-Type": "application/xml"}


def file(path: Path, *lines: str) -> Path:
    path.write_text("\n".join(lines) + "\n")
    return path


def apache(home: Path, port: int, modules: list[str], *lines: str) -> Command:
    loads = [f"LoadModule {name}_module /usr/lib/apache2/modules/mod_{name}.so" for name in ["mpm_prefork", "authz_core", *modules]]
    if os.getuid() == 0:
        output("chown", "-R", "nobody:nogroup", home)
        loads += ["User nobody", "Group nogroup"]
    own = [f"Listen 127.0.0.1:{port}", "ServerName localhost", "PidFile pid", "ErrorLog log", f"DocumentRoot {home}/data"]
    return ["apache2", "-DFOREGROUND", "-d", home, "-f", file(home / "httpd.conf", *loads, *own, *lines)]


def caldav_copy(home: Path, port: int) -> Command:
    users = file(home / "users", f"admin:{SECRET}")
    auth = ["[auth]", "type = htpasswd", f"htpasswd_filename = {users}", "htpasswd_encryption = plain"]
    own = ["[server]", f"hosts = 127.0.0.1:{port}", "[storage]", f"filesystem_folder = {home}/data"]
    return ["radicale", "--config", file(home / "config", *auth, *own)]


def caldav_work(client: Client, name: str, _: Path) -> Recall:
    calendar, event = f"/admin/{name}/", f"/admin/{name}/lunch.ics"

    def save(summary: str, condition: dict[str, str]) -> str:
        fields = f"UID:{name}\r\nDTSTAMP:20300101T000000Z\r\nDTSTART:20300101T120000Z\r\nSUMMARY:{summary}\r\n"
        text = f"BEGIN:VCALENDAR\r\nVERSION:2.0\r\nPRODID:trial\r\nBEGIN:VEVENT\r\n{fields}END:VEVENT\r\nEND:VCALENDAR\r\n"
        return client.ok("PUT", event, text, ADMIN | {"Content-Type": "text/calendar"} | condition).headers["ETag"]

    client.ok("MKCALENDAR", calendar, None, ADMIN)
    etags = [save("first", {"If-None-Match": "*"})]

    def recall() -> None:
        summary = uuid.uuid4().hex
        etags.append(save(summary, {"If-Match": etags[-1]}))
        same(summary in client.ok("GET", event, None, ADMIN).text, True)
        same(event in client.ok("PROPFIND", calendar, None, ADMIN | {"Depth": "1"}).text, True)

    return recall


def couchdb_copy(home: Path, port: int) -> Command:
    # The hash is given, because session cookies are signed with its salt, which each copy would generate.
    hashed = hashlib.pbkdf2_hmac("sha1", SECRET.encode(), b"salt", 10).hex()
    settings = file(
        home / "local.ini",
        f"[couchdb]\nsingle_node = true\ndatabase_dir = {home}/data\nview_index_dir = {home}/data",
        f"[chttpd]\nbind_address = 127.0.0.1\nport = {port}\n[chttpd_auth]\nsecret = {SECRET}",
        f"[admins]\nadmin = -pbkdf2-{hashed},salt,10",
    )
    defaults = Path(shutil.which("couchdb") or "").resolve().parent.parent / "etc/default.ini"
    # Without a name, Erlang opens no port of its own. Idle schedulers must not spin.
    erlang = file(home / "vm.args", "-noinput", "+Bd", "+S 1", "+sbwt none", "+sbwtdcpu none", "+sbwtdio none")
    return ["env", f"COUCHDB_INI_FILES={defaults} {settings}", f"COUCHDB_ARGS_FILE={erlang}", "couchdb"]


def couchdb_work(client: Client, name: str, _: Path) -> Recall:
    login = client.ok("POST", "/_session", {"name": "admin", "password": SECRET})
    session = {"Cookie": login.headers["Set-Cookie"].split(";")[0]}
    client.ok("PUT", f"/{name}", None, session)
    parent = client.ok("POST", f"/{name}", {"kind": "parent"}, session).json()["id"]
    child = client.ok("POST", f"/{name}", {"parent": parent}, session).json()

    def recall() -> None:
        child.update(client.ok("PUT", f"/{name}/{child['id']}", {"_rev": child["rev"], "parent": parent}, session).json())
        found = client.ok("POST", f"/{name}/_find", {"selector": {"parent": parent}}, session).json()["docs"]
        same(found, [{"_id": child["id"], "_rev": child["rev"], "parent": parent}])

    return recall


def django_copy(home: Path, port: int) -> Command:
    output("django-admin", "startproject", "site_", home)
    with open(home / "site_/settings.py", "a") as settings:
        settings.write(f"SECRET_KEY = {SECRET!r}\n")
    first = home.with_name("first.sqlite3")
    if first.exists():
        shutil.copy(first, home / "db.sqlite3")
    else:
        manage: Command = ["env", f"DJANGO_SUPERUSER_PASSWORD={SECRET}", f"PYTHONPATH={home}", "DJANGO_SETTINGS_MODULE=site_.settings", "django-admin"]
        output(*manage, "migrate")
        output(*manage, "createsuperuser", "--no-input", "--username=admin", "--email=admin@example.org")
        shutil.copy(home / "db.sqlite3", first)
    return ["env", f"HOME={home}", "gunicorn", f"--bind=127.0.0.1:{port}", "site_.wsgi"]


def django_work(client: Client, name: str, _: Path) -> Recall:
    cookies: dict[str, str] = {}

    def browse(method: str, target: str, form: str | None = None) -> tuple[int, str]:
        answer = client.ok(method, target, form, FORM | {"Cookie": "; ".join(cookies.values())})
        cookies.update({line.split("=")[0]: line.split(";")[0] for line in answer.headers.get_all("Set-Cookie", [])})
        return answer.status, answer.text

    def submit(target: str, **fields: str) -> None:
        token = re.findall(r'name="csrfmiddlewaretoken" value="(\w+)"', browse("GET", target)[1])[0]
        same(browse("POST", target, urlencode(fields | {"csrfmiddlewaretoken": token}))[0], 302)

    submit("/admin/login/", username="admin", password=SECRET)
    groups: list[str] = []

    def recall() -> None:
        groups.append(f"{name}-{len(groups)}")
        submit("/admin/auth/group/add/", name=groups[-1])
        same(sorted(set(re.findall(rf">({name}-\d+)</a>", browse("GET", "/admin/auth/group/")[1]))), groups)

    return recall


def git_copy(home: Path, port: int) -> Command:
    output("git", "init", "--bare", home / "data/project.git")
    output("git", "-C", home / "data/project.git", "config", "http.receivepack", "true")
    backend = f"ScriptAlias /git/ {output('git', '--exec-path')}/git-http-backend/"
    return apache(home, port, ["alias", "cgi", "env"], f"SetEnv GIT_PROJECT_ROOT {home}/data", "SetEnv GIT_HTTP_EXPORT_ALL 1", backend)


def git_work(client: Client, name: str, folder: Path) -> Recall:
    remote = f"{client.url}/git/project.git"
    git = ["env", "GIT_CONFIG_GLOBAL=/dev/null", "no_proxy=*", "git", "-c", "user.name=Trial", "-c", "user.email=trial@example.org"]
    output(*git, "init", "--initial-branch", name, folder / name)

    def recall() -> None:
        output(*git, "-C", folder / name, "commit", "--allow-empty", "--message", name)
        output(*git, "-C", folder / name, "push", remote, name)
        clone = folder / uuid.uuid4().hex
        output(*git, "clone", "--branch", name, remote, clone)
        same(output(*git, "-C", clone, "log"), output(*git, "-C", folder / name, "log"))

    return recall


def influxdb_copy(home: Path, port: int) -> Command:
    settings = file(
        home / "influxdb.conf",
        # Debian's build has its own name for the switch.
        f'reporting-disabled = true\nreporting-enabled = false\nbind-address = "127.0.0.1:{free_port()}"',
        f'meta = {{ dir = "{home}/meta" }}\ndata = {{ dir = "{home}/data", wal-dir = "{home}/wal" }}',
        f'[http]\nbind-address = "127.0.0.1:{port}"',
    )
    return ["influxd", "run", "-config", settings]


def influxdb_work(client: Client, name: str, _: Path) -> Recall:
    client.ok("GET", "/query?" + urlencode({"q": f'CREATE DATABASE "{name}"'}))
    points: list[list[int]] = []

    def recall() -> None:
        second = len(points) + 1
        points.append([second, second * 10])
        client.ok("POST", f"/write?db={name}&precision=s", f"load value={second * 10}i {second}")
        found = client.ok("GET", "/query?" + urlencode({"db": name, "epoch": "s", "q": "SELECT value FROM load"}))
        same(found.json()["results"][0]["series"][0]["values"], points)

    return recall


def meilisearch_copy(_: Path, port: int) -> Command:
    return ["meilisearch", "--no-analytics", f"--http-addr=127.0.0.1:{port}", f"--master-key={SECRET}", "--max-indexing-memory=100Mb"]


def meilisearch_work(client: Client, name: str, _: Path) -> Recall:
    master = {"Authorization": f"Bearer {SECRET}"}
    key = client.ok("POST", "/keys", {"actions": ["*"], "indexes": [name], "expiresAt": None}, master).json()
    bearer = {"Authorization": f"Bearer {key['key']}"}
    documents: list[dict[str, object]] = []

    def recall() -> None:
        documents.append({"id": len(documents), "title": "trial"})
        task = client.ok("POST", f"/indexes/{name}/documents", documents[-1:], bearer).json()["taskUid"]
        wait_for("indexing", lambda: client.ok("GET", f"/tasks/{task}", None, bearer).json()["status"] == "succeeded")
        same(client.ok("POST", f"/indexes/{name}/search", {"q": "trial"}, bearer).json()["hits"], documents)
        same(client.ok("GET", f"/keys/{key['uid']}", None, master).json()["key"], key["key"])

    return recall


def pushgateway_copy(home: Path, port: int) -> Command:
    return ["prometheus-pushgateway", f"--web.listen-address=127.0.0.1:{port}", f"--persistence.file={home}/metrics"]


def pushgateway_work(client: Client, name: str, _: Path) -> Recall:
    jobs: list[str] = []

    def recall() -> None:
        jobs.append(f"{name}{len(jobs)}")
        client.ok("PUT", f"/metrics/job/{jobs[-1]}", "rows 1\n", {"Content-Type": "text/plain"})
        same(re.findall(rf'^rows{{.*job="({name}\d+)"}} 1$', client.ok("GET", "/metrics").text, re.MULTILINE), jobs)

    return recall


def registry_copy(home: Path, port: int) -> Command:
    storage = f"storage: {{filesystem: {{rootdirectory: {home}/data}}}}"
    settings = file(home / "config.yml", "version: 0.1", storage, f"http: {{addr: '127.0.0.1:{port}', secret: {SECRET}}}")
    return ["docker-registry", "serve", settings]


def registry_work(client: Client, name: str, _: Path) -> Recall:
    kind = "application/vnd.oci.image.manifest.v1+json"
    tags: dict[str, str] = {}

    def begin() -> tuple[str, str]:
        blob = f'{{"trial":"{uuid.uuid4()}"}}'
        upload = client.ok("POST", f"/v2/{name}/blobs/uploads/").headers["Location"]
        return blob, client.ok("PATCH", upload, blob).headers["Location"]

    # One upload is always open, so that a failover falls into the middle of it.
    uploads = [begin()]

    def recall() -> None:
        blob, upload = uploads.pop()
        digest = "sha256:" + hashlib.sha256(blob.encode()).hexdigest()
        client.ok("PUT", f"{upload}&digest={digest}")
        config = {"mediaType": "application/vnd.oci.image.config.v1+json", "digest": digest, "size": len(blob)}
        manifest = {"schemaVersion": 2, "mediaType": kind, "config": config, "layers": []}
        client.ok("PUT", f"/v2/{name}/manifests/v{len(tags)}", manifest, {"Content-Type": kind})
        tags[f"v{len(tags)}"] = blob
        for tag, content in tags.items():
            pulled = client.ok("GET", f"/v2/{name}/manifests/{tag}", None, {"Accept": kind}).json()
            same(client.ok("GET", f"/v2/{name}/blobs/{pulled['config']['digest']}").text, content)
        uploads.append(begin())

    return recall


def webdav_copy(home: Path, port: int) -> Command:
    (home / "data").mkdir()
    return apache(home, port, ["dav", "dav_fs"], f"DavLockDB {home}/locks", "<Location />", "Dav On", "</Location>")


def webdav_work(client: Client, name: str, _: Path) -> Recall:
    path = f"/{name}/notes.txt"
    client.ok("MKCOL", f"/{name}/")
    client.ok("PUT", path, "first")
    wish = '<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype></lockinfo>'
    token = client.ok("LOCK", path, wish, XML).headers["Lock-Token"]

    def recall() -> None:
        same(client.ask("PUT", path, "without the lock").status, 423)
        # The token in the file must come back untranslated.
        text = f"{token} {uuid.uuid4()}"
        client.ok("PUT", path, text, {"If": f"({token})"})
        same(client.ok("GET", path).text, text)
        same(token.strip("<>") in client.ok("PROPFIND", path, None, {"Depth": "0"}).text, True)

    return recall


SERVICES = [
    Service("caldav", "Radicale", "pypi", ["radicale"], ["radicale"],
            "calendars, and events changed by their ETags", caldav_copy, caldav_work),
    Service("couchdb", "CouchDB", "conda", ["couchdb"], ["couchdb"],
            "sessions, generated ids and revisions, queries", couchdb_copy, couchdb_work, "/_up"),
    Service("django", "Django", "pypi", ["django", "gunicorn"], ["django-admin", "gunicorn"],
            "the admin's login, and simple forms", django_copy, django_work),
    Service("git", "Git", "debian", ["git", "apache2-bin"], ["git", "apache2"],
            "pushes and clones over HTTP", git_copy, git_work),
    Service("influxdb", "InfluxDB", "debian", ["influxdb"], ["influxd"],
            "databases, points with their times, queries", influxdb_copy, influxdb_work, "/ping"),
    Service("meilisearch", "Meilisearch", "conda", ["meilisearch"], ["meilisearch"],
            "generated API keys, documents, tasks, searches", meilisearch_copy, meilisearch_work, "/health"),
    Service("pushgateway", "Pushgateway", "debian", ["prometheus-pushgateway"], ["prometheus-pushgateway"],
            "pushes and scrapes", pushgateway_copy, pushgateway_work, "/-/ready"),
    Service("registry", "Distribution (registry)", "debian", ["docker-registry"], ["docker-registry"],
            "pushes and pulls, with an upload open during the failover", registry_copy, registry_work, "/v2/"),
    Service("webdav", "Apache mod_dav", "debian", ["apache2-bin"], ["apache2"],
            "files, folders and lock tokens", webdav_copy, webdav_work),
]  # fmt: skip
