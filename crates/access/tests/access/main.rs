//! The rules of roles, as tables of writes, requests and answers.

#![cfg(test)]

mod audit;
mod calls;
mod canary;
mod data;
mod exposure;
mod forks;
mod host_access;
mod messages;
mod problems;
mod routes;
mod world;
mod writes;
