-- Runs once, when the database is created: the application's user, and a database of the same name.
\getenv name APP_USER
\set password `cat /run/secrets/db_password`
CREATE ROLE :"name" LOGIN PASSWORD :'password';
CREATE DATABASE :"name" OWNER :"name";
