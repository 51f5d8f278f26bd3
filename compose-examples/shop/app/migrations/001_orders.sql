CREATE TABLE orders (
    id bigserial PRIMARY KEY,
    item text NOT NULL,
    -- The newest migration of the app that took the order. An app that runs before its migration can take none.
    schema text NOT NULL REFERENCES migrations
);
