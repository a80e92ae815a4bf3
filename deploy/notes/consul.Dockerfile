FROM python:3-slim
COPY app.py /app/
CMD ["python3", "/app/app.py"]

# Each copy takes a directory on the shared volume, registers in Consul, and runs the service under its wrapper.
COPY --from=localhost/muster/spawn-proxy /usr/local/bin/spawn-proxy /usr/local/bin/
COPY --from=localhost/muster/reception-agent /usr/local/bin/reception-agent /usr/local/bin/
ENTRYPOINT ["sh", "-c", "exec spawn-proxy claim --volume=/copies --data=\"$SPAWN_PROXY_BESIDE_DATA\" -- \
    reception-agent register app --address=$HOSTNAME --port=7117 --grace=55s -- \
    spawn-proxy beside -- \"$@\"", "sh"]
