FROM python:3-slim
COPY app.py /app/
CMD ["python3", "/app/app.py"]

# Each copy takes a directory on the shared volume, registers in Consul, and runs the service under its wrapper.
COPY --from=localhost/muster/spawn-proxy /usr/local/bin/spawn-proxy /usr/local/bin/
COPY --from=localhost/muster/reception-agent /usr/local/bin/reception-agent /usr/local/bin/
ENTRYPOINT ["sh", "-c", "exec spawn-proxy claim --volume=/copies --data=/data -- \
    reception-agent register app --address=$HOSTNAME --port=7117 --grace=55s -- \
    spawn-proxy beside --service=127.0.0.1:8080 --data=/data --secret-file=/run/secrets/nodes -- \"$@\"", "sh"]
