mod crash;
mod damage;
mod golden;
mod lifecycle;
mod mirror;
mod on_disk;
mod space;
mod store_image;
