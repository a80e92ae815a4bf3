FROM python:3-slim
COPY app.py /app/
CMD ["python3", "/app/app.py"]

# These two lines wrap it. Name the port on which your service listens, and the directory with all of its data.
COPY --from=localhost/muster/spawn-proxy /usr/local/bin/spawn-proxy /usr/local/bin/
ENTRYPOINT ["spawn-proxy", "beside", "--service=127.0.0.1:8080", "--data=/data", "--secret-file=/run/secrets/nodes", "--"]
