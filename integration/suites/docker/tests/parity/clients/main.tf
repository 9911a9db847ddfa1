terraform {
  required_providers {
    # The name under which conda-forge installs kreuzwerker/docker.
    docker = { source = "registry.terraform.io/hashicorp/docker" }
  }
}

resource "docker_image" "app" {
  name         = "app:1"
  keep_locally = true
}

resource "docker_network" "back" {
  name = "back"
}

resource "docker_volume" "files" {
  name = "files"
}

resource "docker_container" "web" {
  name    = "web"
  image   = docker_image.app.image_id
  env     = ["A=1"]
  restart = "unless-stopped"
  ports {
    internal = 80
    external = 8080
  }
  volumes {
    volume_name    = docker_volume.files.name
    container_path = "/files"
  }
  networks_advanced {
    name    = docker_network.back.name
    aliases = ["www"]
  }
}
