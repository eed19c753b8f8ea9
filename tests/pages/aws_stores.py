"""As much of KMS and S3 as a seal and a backup schedule need: aws_stores.py PORT. The ciphertext is the plaintext."""

import hashlib
import http.server
import json
import sys
import urllib.parse

objects: dict[str, bytes] = {}
uploads: dict[str, dict[int, bytes]] = {}


def listing(bucket: str, query: dict[str, str]) -> str:
    prefix, after = query.get("prefix", ""), query.get("start-after", "")
    entries = {}
    for path, content in sorted(objects.items()):
        key = path.removeprefix(f"{bucket}/")
        if not key.startswith(prefix) or key <= after:
            continue
        folder, slash, _ = key.removeprefix(prefix).partition("/")
        if slash and query.get("delimiter"):
            entries[folder] = f"<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>"
        else:
            entries[key] = f"<Contents><Key>{key}</Key><Size>{len(content)}</Size></Contents>"
    return f"<ListBucketResult><IsTruncated>false</IsTruncated>{''.join(entries.values())}</ListBucketResult>"


class Handler(http.server.BaseHTTPRequestHandler):
    def serve(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        path, _, query = self.path.partition("?")
        path = urllib.parse.unquote(path).strip("/")
        fields = dict(urllib.parse.parse_qsl(query, keep_blank_values=True))
        if "X-Amz-Target" in self.headers:
            request, key = json.loads(body), "arn:aws:kms:eu-west-1:123456789012:key/1"
            text = request.get("Plaintext") or request.get("CiphertextBlob")
            answer = {"KeyId": key, "KeyMetadata": {"KeyId": "1", "Arn": key, "Enabled": True}, "Plaintext": text, "CiphertextBlob": text}
            self.reply(200, json.dumps(answer).encode())
        elif self.command == "POST" and "uploads" in fields:
            uploads[path] = {}
            self.reply(200, b"<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>")
        elif "partNumber" in fields:
            uploads[path][int(fields["partNumber"])] = body
            self.reply(200, b"")
        elif self.command == "POST":
            objects[path] = b"".join(part for _, part in sorted(uploads.pop(path).items()))
            self.reply(200, b"<CompleteMultipartUploadResult><ETag>1</ETag></CompleteMultipartUploadResult>")
        elif self.command == "PUT":
            objects[path] = body
            self.reply(200, b"")
        elif self.command == "DELETE":
            objects.pop(path, None)
            self.reply(204, b"")
        elif "/" not in path:
            self.reply(200, listing(path, fields).encode())
        elif path in objects and "Range" in self.headers:
            first, last = map(int, self.headers["Range"].removeprefix("bytes=").split("-"))
            self.reply(206, objects[path][first : last + 1])
        elif path in objects:
            self.reply(200, objects[path])
        else:
            self.reply(404, b"<Error><Code>NoSuchKey</Code></Error>")

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = serve

    def reply(self, status: int, body: bytes) -> None:
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("ETag", f'"{hashlib.md5(body).hexdigest()}"')
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)


http.server.ThreadingHTTPServer(("", int(sys.argv[1])), Handler).serve_forever()
