FROM python:3.13-alpine
RUN pip install --no-cache-dir 'gunicorn>=23' 'psycopg2-binary>=2.9.10'
WORKDIR /app
COPY . .
ARG VERSION
ENV VERSION=$VERSION
USER nobody
CMD ["gunicorn", "web:application"]
