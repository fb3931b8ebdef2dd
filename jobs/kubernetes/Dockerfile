# Image for cronjobs.yaml, with Python, Java and the jars for Delta and S3. Build from the repository root:
#   docker build -f jobs/kubernetes/Dockerfile -t registry.example.com/lakelog:0.11.0 .
FROM python:3.14-slim-trixie
RUN apt-get update \
    && apt-get install --yes --no-install-recommends openjdk-25-jre-headless \
    && rm -rf /var/lib/apt/lists/*
WORKDIR /opt/lakelog
COPY . src
RUN pip install --no-cache-dir "./src[local,quality]" && cp -r src/jobs jobs && rm -r src
# Hadoop requires a named user.
RUN useradd --uid 1000 --create-home lakelog
# Download the jars and build the class archive now, so that jobs start faster and need no internet access.
ENV LAKELOG_CACHE=/opt/lakelog/cache
RUN lakelog doctor --spark && python -c "import lakelog; lakelog.local_session(s3=True)" && chown -R lakelog: cache
USER 1000:1000
