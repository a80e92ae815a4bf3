FROM python:3-slim
COPY app.py /app/
CMD ["python3", "/app/app.py"]

# These two lines wrap it.
COPY --from=localhost/muster/spawn-proxy /usr/local/bin/spawn-proxy /usr/local/bin/
ENTRYPOINT ["spawn-proxy", "beside", "--"]
